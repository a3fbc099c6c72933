//! Checks the option `connections` against the swarm and the service's files.

use skep_api::{ConnectionSettings, Error, FileSource, Result, ServiceSpec, excerpt};

use crate::state::View;
use crate::state::path::{self, SECRETS_DIR};

const PEM_START: &[u8] = b"-----BEGIN CERTIFICATE-----";

pub(super) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    let label = ConnectionSettings::LABEL;
    let Some(text) = spec.labels.get(label) else { return Ok(()) };
    let component = &spec.task.component;
    for settings in ConnectionSettings::parse_all(text)? {
        let Some(ca) = settings.ca.as_deref().map(excerpt) else { continue };
        let is_ca = |directory: &str, target: &str| {
            path::absolute(directory, target).is_ok_and(|path| settings.has_ca_at(&path))
        };
        let secrets = component.secrets.iter().filter(|it| is_ca(SECRETS_DIR, &it.target.name));
        let configs = component.configs.iter().filter(|it| is_ca("/", &it.target.name));
        let secrets = secrets.map(|it| FileSource::Secret(it.id));
        let files = Vec::from_iter(secrets.chain(configs.map(|it| FileSource::Config(it.id))));
        let (fault, hint) = match files[..] {
            [] => ("no secret or config of the service", "add one, and set its target as `ca`"),
            [file] if lacks_certificate(view, file) => {
                ("a file without a certificate", "use the authority's certificate in PEM format")
            }
            [_] => continue,
            _ => ("several files", "set `ca` to the absolute path of one"),
        };
        return Err(Error::invalid_option(label, format!("`ca` {ca:?} names {fault}")).hint(hint));
    }
    Ok(())
}

/// Only a node knows the content of a template.
fn lacks_certificate(view: &View, file: FileSource) -> bool {
    let lacks = |data: &[u8]| !data.windows(PEM_START.len()).any(|part| part == PEM_START);
    match file {
        _ if view.is_template(file) => false,
        FileSource::Secret(id) => view.secret(id).is_some_and(|it| lacks(it.spec.data.expose())),
        FileSource::Config(id) => view.config(id).is_some_and(|it| lacks(&it.spec.data)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster;

    #[test]
    fn the_option_needs_its_file() {
        let mut spec = ServiceSpec::default();
        spec.labels.insert(ConnectionSettings::LABEL.into(), r#"{"db:1":{"ca":"ca"}}"#.into());
        let refusal = |view: View| check(&view, &spec).unwrap_err().message;
        let swarm = cluster("node n1");
        assert!(refusal(swarm.view()).contains("no secret or config"));
    }
}
