//! The referrers API of OCI distribution 1.1: the manifests that refer to another, in pages.

use reqwest::header::LINK;
use reqwest::{Method, Request, StatusCode, Url};
use skep_api::Digest;

use super::session::{Session, read_bounded};
use crate::ImageError;
use crate::layout::MANIFEST_MAX;

/// One page of a list of referrers.
pub(crate) struct Page {
    /// An image index.
    pub(crate) index: Vec<u8>,
    pub(crate) next: Option<Url>,
}

impl Session<'_> {
    /// The address of the first page. A registry may ignore the filter.
    pub(crate) fn referrers_url(
        &self,
        subject: Digest,
        artifact_type: Option<&str>,
    ) -> Result<Url, ImageError> {
        let mut url = self.url(&format!("referrers/{subject}"))?;
        if let Some(artifact_type) = artifact_type {
            url.query_pairs_mut().append_pair("artifactType", artifact_type);
        }
        Ok(url)
    }

    /// Fetches a page. `None` means that the registry does not serve that address.
    pub(crate) async fn referrers(&self, url: Url) -> Result<Option<Page>, ImageError> {
        let response = self.ask(Request::new(Method::GET, url)).await?;
        let status = response.status();
        let is_failure = status == StatusCode::TOO_MANY_REQUESTS
            || (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED);
        if is_failure {
            return Err(self.refusal("list the referrers", response).await);
        }
        // The specification says 404, but registries from before it also use other statuses.
        if status != StatusCode::OK {
            return Ok(None);
        }
        let links = response.headers().get_all(LINK);
        let next = links.iter().find_map(|value| next_link(value.to_str().ok()?));
        let next = next.map(|link| self.resolve(response.url(), link)).transpose()?;
        let index = read_bounded(response, MANIFEST_MAX).await;
        let index =
            index.map_err(|error| self.read_error(&self.repository, "list of referrers", error))?;
        Ok(Some(Page { index, next }))
    }
}

/// The target of the relation `next` in a `Link` header (RFC 8288).
fn next_link(header: &str) -> Option<&str> {
    let is_next = |parameter: &str| {
        let (name, value) = parameter.split_once('=').unwrap_or_default();
        let mut relations = value.split(['"', ' ', '\t']);
        name.trim().eq_ignore_ascii_case("rel")
            && relations.any(|relation| relation.eq_ignore_ascii_case("next"))
    };
    let mut links = header.split('<').skip(1).filter_map(|link| link.split_once('>'));
    links.find(|(_, parameters)| parameters.split([';', ',']).any(is_next)).map(|(url, _)| url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_page_is_the_link_with_that_relation() {
        for (header, expected) in [
            (r#"</a?n=1>; rel="next""#, Some("/a?n=1")),
            ("<?last=a,b;c>;REL=Next", Some("?last=a,b;c")),
            (r#"</a>; rel=prev, </b>; type="x"; rel="last next", </c>; rel=first"#, Some("/b")),
            (r#"</a>; rel="prev"; title="next""#, None),
            (r#"</a; rel="next""#, None),
            ("", None),
        ] {
            assert_eq!(next_link(header), expected, "{header}");
        }
    }
}
