//! Secrets and configs in Docker's JSON. They differ only in that a config's content is shown, in
//! base64, and a secret's never is.

use std::sync::Arc;

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_api::{SecretBytes, TEMPLATE_DRIVER_LABEL, excerpt};
use skep_wire::pb;

use crate::api::Api;
use crate::body::{Input, Replacement, version};
use crate::failure::Failure;
use crate::filters::{Filters, Params};
use crate::json::{Json, Map, Meta};

/// The object kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Secret,
    Config,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// `GET /secrets`, `GET /configs`
pub(crate) async fn list(
    kind: Kind,
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let mut filters = Filters::read(&params, &["id", "name", "names", "label"])?;
    let names = filters.take("names");
    let request = pb::ListRequest { names, ..filters.take_common() };
    let mut control = api.control();
    let shown: Result<Vec<_>, Failure> = match kind {
        Kind::Secret => {
            let secrets = control.list_secrets(request).await?.into_inner().secrets;
            secrets.into_iter().map(Object::try_from).collect()
        }
        Kind::Config => {
            let configs = control.list_configs(request).await?.into_inner().configs;
            configs.into_iter().map(Object::try_from).collect()
        }
    };
    Ok(Json(shown?))
}

/// `GET /secrets/{id}`, `GET /configs/{id}`
pub(crate) async fn inspect(
    kind: Kind,
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<impl IntoResponse, Failure> {
    let (mut control, request) = (api.control(), pb::ByName { name: name.clone() });
    let shown = match kind {
        Kind::Secret => Object::try_from(control.get_secret(request).await?.into_inner()),
        Kind::Config => Object::try_from(control.get_config(request).await?.into_inner()),
    }?;
    let kind = match kind {
        Kind::Secret => pb::ResourceKind::Secret,
        Kind::Config => pb::ResourceKind::Config,
    };
    Ok(crate::needs::inspected(&api, (kind, &name), shown).await)
}

/// `POST /secrets/create`, `POST /configs/create`
pub(crate) async fn create(
    kind: Kind,
    Extension(api): Extension<Api>,
    Input(given): Input<Given>,
) -> Result<impl IntoResponse, Failure> {
    let (mut control, read) = (api.control(), given.read(kind)?);
    let created = match kind {
        Kind::Secret => control.create_secret(pb::SecretSpec::from(&read.secret())).await,
        Kind::Config => control.create_config(pb::ConfigSpec::from(&read.config())).await,
    };
    Ok((StatusCode::CREATED, Json(Created { id: created?.into_inner().id })))
}

/// `POST /secrets/{id}/update`, `POST /configs/{id}/update`: labels alone.
pub(crate) async fn update(
    kind: Kind,
    Extension(api): Extension<Api>,
    Path(id): Path<String>,
    params: Params,
    Replacement(given): Replacement<Given>,
) -> Result<(), Failure> {
    let (version, read) = (version(&params, kind.name())?, given.read(kind)?);
    let mut control = api.control();
    match kind {
        Kind::Secret => {
            let spec = Some((&read.secret()).into());
            control.update_secret(pb::UpdateSecretRequest { id, version, spec }).await?;
        }
        Kind::Config => {
            let spec = Some((&read.config()).into());
            control.update_config(pb::UpdateConfigRequest { id, version, spec }).await?;
        }
    }
    Ok(())
}

/// `DELETE /secrets/{id}`, `DELETE /configs/{id}`
pub(crate) async fn remove(
    kind: Kind,
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    let (mut control, name) = (api.control(), pb::ByName { name });
    match kind {
        Kind::Secret => control.remove_secret(name).await?,
        Kind::Config => control.remove_config(name).await?,
    };
    Ok(StatusCode::NO_CONTENT)
}

/// A spec as received.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Given {
    name: String,
    labels: Map,
    data: String,
    driver: Option<Value>,
    templating: Option<Templating>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Templating {
    name: String,
}

impl Given {
    fn read(mut self, kind: Kind) -> Result<Read, Failure> {
        let kind = kind.name();
        let refuse = |field: &str, instead: &str| {
            Err(Failure::invalid(format!("{field} of a {kind} is not supported: {instead}")))
        };
        if self.driver.is_some() {
            return refuse("Driver", "create it with its content");
        }
        match self.templating.unwrap_or_default().name.as_str() {
            "" => {}
            name @ "golang" => {
                drop(self.labels.insert(TEMPLATE_DRIVER_LABEL.to_owned(), name.to_owned()))
            }
            name => return refuse(&format!("Templating `{}`", excerpt(name)), "use `golang`"),
        }
        let data = STANDARD.decode(self.data.as_bytes()).map_err(|error| {
            Failure::invalid(format!("invalid JSON: Data of a {kind} is not base64: {error}"))
        })?;
        Ok(Read { name: self.name, labels: self.labels, data: SecretBytes::new(data) })
    }
}

/// A parsed spec.
struct Read {
    name: String,
    labels: Map,
    data: SecretBytes,
}

impl Read {
    fn secret(self) -> skep_api::SecretSpec {
        skep_api::SecretSpec { name: self.name, labels: self.labels, data: self.data }
    }

    fn config(self) -> skep_api::ConfigSpec {
        let data = Arc::new(self.data.expose().to_vec());
        skep_api::ConfigSpec { name: self.name, labels: self.labels, data }
    }
}

#[derive(Debug, Serialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    #[serde(rename = "ID")]
    id: String,
    #[serde(flatten)]
    meta: Meta,
    spec: Spec,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Spec {
    name: String,
    labels: Map,
    #[serde(skip_serializing_if = "String::is_empty")]
    data: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    templating: Option<Templating>,
}

impl Spec {
    fn new(name: String, mut labels: Map, data: String) -> Self {
        let templating = labels.remove(TEMPLATE_DRIVER_LABEL).map(|name| Templating { name });
        Self { name, labels, data, templating }
    }
}

impl TryFrom<pb::Secret> for Object {
    type Error = Failure;

    fn try_from(secret: pb::Secret) -> Result<Self, Failure> {
        let secret = skep_api::Secret::try_from(secret)?;
        let (name, labels, data) = (secret.spec.name, secret.spec.labels, String::new());
        let spec = Spec::new(name, labels, data);
        Ok(Self { id: secret.id.to_string(), meta: (&secret.meta).into(), spec })
    }
}

impl TryFrom<pb::Config> for Object {
    type Error = Failure;

    fn try_from(config: pb::Config) -> Result<Self, Failure> {
        let config = skep_api::Config::try_from(config)?;
        let data = STANDARD.encode(config.spec.data.as_ref());
        let spec = Spec::new(config.spec.name, config.spec.labels, data);
        Ok(Self { id: config.id.to_string(), meta: (&config.meta).into(), spec })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_looks_like_dockers() {
        let config = pb::Config {
            id: "2xncdarvr6viqeqvl3x677kjp".to_owned(),
            meta: Some(pb::Meta { version: 29, ..Default::default() }),
            spec: Some(pb::ConfigSpec {
                name: "app.conf".to_owned(),
                data: b"a=1\nb=2\n".to_vec(),
                ..Default::default()
            }),
        };
        let shown = Object::try_from(config).expect("a config");
        assert_eq!(
            serde_json::to_string(&shown).expect("JSON"),
            r#"{"ID":"2xncdarvr6viqeqvl3x677kjp","Version":{"Index":29},"CreatedAt":"0001-01-01T00:00:00Z","UpdatedAt":"0001-01-01T00:00:00Z","Spec":{"Name":"app.conf","Labels":{},"Data":"YT0xCmI9Mgo="}}"#
        );
    }

    #[test]
    fn a_secrets_content_is_never_shown() {
        let secret = pb::Secret {
            id: "1c9upudw86pugd99hl7rcnd0u".to_owned(),
            meta: Some(pb::Meta { version: 31, ..Default::default() }),
            spec: Some(pb::SecretSpec {
                name: "db_pw".to_owned(),
                data: b"s3cret".to_vec(),
                ..Default::default()
            }),
        };
        let shown = Object::try_from(secret).expect("a secret");
        assert_eq!(
            serde_json::to_string(&shown).expect("JSON"),
            r#"{"ID":"1c9upudw86pugd99hl7rcnd0u","Version":{"Index":31},"CreatedAt":"0001-01-01T00:00:00Z","UpdatedAt":"0001-01-01T00:00:00Z","Spec":{"Name":"db_pw","Labels":{}}}"#
        );
    }

    #[test]
    fn content_is_base64_and_what_would_not_be_done_is_refused() {
        let read = |text: &str| {
            let given: Given = serde_json::from_str(text).expect("JSON");
            given.read(Kind::Config).map(|read| read.config().data.as_ref().clone())
        };
        assert_eq!(read(r#"{"Name":"a","Data":"YT0x"}"#), Ok(b"a=1".to_vec()));
        assert_eq!(read(r#"{"Name":"a","Templating":{"Name":""}}"#), Ok(Vec::new()));
        for text in [
            r#"{"Data":"%"}"#,
            r#"{"Data":"","Driver":{"Name":"vault"}}"#,
            r#"{"Data":"","Templating":{"Name":"jinja"}}"#,
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
