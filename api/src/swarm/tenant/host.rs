//! The host names of a tenant's further apps: `APP--NAME.DOMAIN`.
//!
//! Like `NAME.DOMAIN`, each is one label under the tenant domain, so one wildcard certificate covers
//! them all. A tenant's name never contains `--`, so a host has at most one owner.

use super::Tenant;

/// The limit of DNS.
const LABEL_BYTES_MAX: usize = 63;

impl Tenant {
    /// The default host of the app `app` of the tenant `name`, for when `NAME.DOMAIN` is in use.
    pub fn app_host(name: &str, app: &str, tenant_domain: &str) -> String {
        let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
        let app: String = app.chars().map(plain).collect();
        let mut app = app.trim_matches('-').to_owned();
        // `--` after two characters is reserved for encodings such as Punycode, and CAs refuse it.
        if app.is_empty() || app.len() == 2 || app.get(2..4) == Some("--") {
            app.insert_str(0, "app-");
        }
        app.truncate(LABEL_BYTES_MAX.saturating_sub(name.len() + 2));
        format!("{}--{}.{tenant_domain}", app.trim_end_matches('-'), name.replace('_', "-"))
    }

    /// Whether `host` is `APP--NAME.DOMAIN` with this tenant's name.
    pub fn has_app_host(&self, tenant_domain: &str, host: &str) -> bool {
        let Some((label, domain)) = host.split_once('.') else { return false };
        let Some((app, name)) = label.rsplit_once("--") else { return false };
        // Browsers would show a Punycode label as a name that the tenant does not have.
        domain == tenant_domain
            && !app.is_empty()
            && !label.starts_with("xn--")
            && name == self.name.replace('_', "-")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_host_is_one_label_with_one_owner() {
        let tenant = |name| Tenant::new(String::new(), name);
        let long = "x".repeat(63);
        for (app, label) in [
            ("Shop_2", "shop-2--a-b"),
            ("a--b", "a--b--a-b"),
            ("xn", "app-xn--a-b"),
            ("xn--p1ai", "app-xn--p1ai--a-b"),
            ("_", "app--a-b"),
            (&long, &format!("{}--a-b", &long[..58])),
        ] {
            let host = Tenant::app_host("a_b", app, "t.example");
            assert_eq!(host, format!("{label}.t.example"));
            assert!(tenant("a_b").has_app_host("t.example", &host), "{host}");
            assert!(!tenant("b").has_app_host("t.example", &host), "{host}");
        }
        for host in ["b.t.example", "xn--b.t.example", "w.x--b.t.example", "x--b.u.example"] {
            assert!(!tenant("b").has_app_host("t.example", host), "{host}");
        }
    }
}
