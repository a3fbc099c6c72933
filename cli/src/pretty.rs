//! `inspect --pretty`: human-readable output in Docker's layout.

mod service;

use serde_json::Value;
use skep_api::Bytes;

use crate::ago::pretty_time;
use crate::out::text;
use crate::tasks::capital;

pub(crate) use service::service;

/// `node inspect --pretty`.
pub(crate) fn node(value: &Value) -> String {
    let mut page = Page::default();
    let platform = &value["Description"]["Platform"];
    let resources = &value["Description"]["Resources"];
    page.line(&format!("ID:\t\t\t{}", text(value, "/ID")));
    page.bullets("Labels:", &value["Spec"]["Labels"]);
    page.line(&format!("Hostname:              \t{}", text(value, "/Description/Hostname")));
    page.line(&format!("Joined at:             \t{}", pretty_time(&text(value, "/CreatedAt"))));
    page.line("Status:");
    page.line(&format!(" State:\t\t\t{}", capital(&text(value, "/Status/State"))));
    page.line_if(" Message:              \t", &text(value, "/Status/Message"));
    page.line(&format!(" Availability:         \t{}", capital(&text(value, "/Spec/Availability"))));
    page.line_if(" Address:\t\t", &text(value, "/Status/Addr"));
    page.line_if(" Clock:\t\t\t", &text(value, "/Status/SkepClock"));
    let conditions = value["Status"]["SkepConditions"].as_array().into_iter().flatten();
    let conditions: Vec<_> = conditions.filter_map(Value::as_str).collect();
    page.line_if(" Conditions:\t\t", &conditions.join(", "));
    if let Some(manager) = value.get("ManagerStatus").filter(|m| m.is_object()) {
        page.line("Manager Status:");
        page.line(&format!(" Address:\t\t{}", text(manager, "/Addr")));
        page.line(&format!(" Raft Status:\t\t{}", capital(&text(manager, "/Reachability"))));
        let leader = manager["Leader"].as_bool().unwrap_or(false);
        page.line(&format!(" Leader:\t\t{}", if leader { "Yes" } else { "No" }));
    }
    page.line("Platform:");
    page.line(&format!(" Operating System:\t{}", text(platform, "/OS")));
    page.line(&format!(" Architecture:\t\t{}", text(platform, "/Architecture")));
    page.line("Resources:");
    let cpus = resources["NanoCPUs"].as_u64().unwrap_or_default();
    page.line(&format!(" CPUs:\t\t\t{}", cpus / 1_000_000_000));
    let memory = resources["MemoryBytes"].as_u64().unwrap_or_default();
    page.line(&format!(" Memory:\t\t{}", Bytes(memory)));
    page.line(&format!("Engine Version:\t\t{}", text(value, "/Description/Engine/EngineVersion")));
    page.bullets("Engine Labels:", &value["Description"]["Engine"]["Labels"]);
    if let Some(names) = value["Description"]["Engine"]["SkepCapabilities"].as_array() {
        page.line("Capabilities:");
        names.iter().for_each(|name| page.line(&format!(" - {}", text(name, ""))));
    }
    let tls = &value["Description"]["TLSInfo"];
    if tls.as_object().is_some_and(|tls| !tls.is_empty()) {
        page.line("TLS Info:");
        page.line(" TrustRoot:");
        // Values arrive escaped, and PEM needs its line breaks.
        page.line(&text(tls, "/TrustRoot").replace("\\n", "\n"));
        page.line(&format!(" Issuer Subject:\t{}", text(tls, "/CertIssuerSubject")));
        page.line(&format!(" Issuer Public Key:\t{}", text(tls, "/CertIssuerPublicKey")));
    }
    page.text
}

/// `config inspect --pretty`, with the content.
pub(crate) fn config(value: &Value) -> String {
    use base64::Engine;
    let mut page = Page::default();
    page.line(&format!("ID:\t\t\t{}", text(value, "/ID")));
    page.line(&format!("Name:\t\t\t{}", text(value, "/Spec/Name")));
    page.bullets("Labels:", &value["Spec"]["Labels"]);
    page.line(&format!("Created at:            \t{}", pretty_time(&text(value, "/CreatedAt"))));
    page.line(&format!("Updated at:            \t{}", pretty_time(&text(value, "/UpdatedAt"))));
    page.dependents(value);
    page.line("Data:");
    let data = base64::engine::general_purpose::STANDARD.decode(text(value, "/Spec/Data"));
    page.text.push_str(&String::from_utf8_lossy(&data.unwrap_or_default()));
    if !page.text.ends_with('\n') {
        page.text.push('\n');
    }
    page.text
}

/// `secret inspect --pretty`.
pub(crate) fn secret(value: &Value) -> String {
    let mut page = Page::default();
    page.line(&format!("ID:              {}", text(value, "/ID")));
    page.line(&format!("Name:              {}", text(value, "/Spec/Name")));
    page.bullets("Labels:", &value["Spec"]["Labels"]);
    page.line("Driver:            ");
    page.line(&format!("Created at:        {}", pretty_time(&text(value, "/CreatedAt"))));
    page.line(&format!("Updated at:        {}", pretty_time(&text(value, "/UpdatedAt"))));
    page.dependents(value);
    page.text
}

/// For objects with no pretty format besides JSON.
pub(crate) fn json(value: &Value) -> String {
    format!("{}\n", crate::out::indented(value))
}

#[derive(Default)]
struct Page {
    text: String,
}

impl Page {
    fn line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }

    /// Adds a line unless its value is empty.
    fn line_if(&mut self, title: &str, value: &str) {
        if !value.is_empty() {
            self.line(&format!("{title}{value}"));
        }
    }

    fn dependents(&mut self, value: &Value) {
        for it in value["SkepNeededBy"].as_array().into_iter().flatten() {
            let [kind, name, reason] = ["/Kind", "/Name", "/Reason"].map(|key| text(it, key));
            self.line(&format!("Needed by:         {kind} {name} ({reason})"));
        }
    }

    fn pairs(&mut self, title: &str, map: &Value) {
        self.map(title, " ", map);
    }

    fn bullets(&mut self, title: &str, map: &Value) {
        self.map(title, " - ", map);
    }

    fn map(&mut self, title: &str, before: &str, map: &Value) {
        let Some(map) = map.as_object().filter(|map| !map.is_empty()) else { return };
        self.line(title);
        for (key, value) in map {
            self.line(&format!("{before}{key}={}", text(value, "")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_shown_as_docker_shows_it() {
        let value = serde_json::json!({
            "ID": "sny4lxqiqrljaxp7dje577jaq",
            "CreatedAt": "2026-11-21T02:01:06.6362954Z",
            "Spec": {"Labels": {"disk": "ssd"}, "Role": "manager", "Availability": "active"},
            "Description": {
                "Hostname": "node1",
                "Platform": {"Architecture": "x86_64", "OS": "linux"},
                "Resources": {"NanoCPUs": 2_000_000_000, "MemoryBytes": 25_276_514_304_u64},
                "Engine": {"EngineVersion": "0.1.0"},
                "TLSInfo": {
                    "TrustRoot": "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n",
                    "CertIssuerSubject": "MBMx",
                    "CertIssuerPublicKey": "MFkw"
                }
            },
            "Status": {"State": "down", "Message": "heartbeat failure", "Addr": "10.99.0.1"},
            "ManagerStatus": {"Reachability": "unreachable", "Addr": "10.99.0.1:2377"}
        });
        let expected = "ID:\t\t\tsny4lxqiqrljaxp7dje577jaq\nLabels:\n - disk=ssd\n\
            Hostname:              \tnode1\n\
            Joined at:             \t2026-11-21 02:01:06.6362954 +0000 utc\nStatus:\n \
            State:\t\t\tDown\n Message:              \theartbeat failure\n \
            Availability:         \tActive\n Address:\t\t10.99.0.1\nManager Status:\n \
            Address:\t\t10.99.0.1:2377\n Raft Status:\t\tUnreachable\n Leader:\t\tNo\nPlatform:\n \
            Operating System:\tlinux\n Architecture:\t\tx86_64\nResources:\n CPUs:\t\t\t2\n \
            Memory:\t\t23.54GiB\nEngine Version:\t\t0.1.0\nTLS Info:\n TrustRoot:\n\
            -----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n\n \
            Issuer Subject:\tMBMx\n Issuer Public Key:\tMFkw\n";
        assert_eq!(node(&value), expected);
        let mut worker = value;
        worker.as_object_mut().expect("an object").remove("ManagerStatus");
        worker["Status"] = serde_json::json!({"State": "ready"});
        worker["Description"]["TLSInfo"] = serde_json::json!({});
        let text = node(&worker);
        for title in ["Manager Status:", "Address:", "Message:", "TLS Info:"] {
            assert!(!text.contains(title), "{title} in {text}");
        }
    }

    #[test]
    fn a_config_is_shown_as_docker_shows_it() {
        let value = serde_json::json!({
            "ID": "hj9tfvxc3j60m1i7cderxm38w",
            "CreatedAt": "2026-11-21T02:01:08.414168829Z",
            "UpdatedAt": "2026-11-21T02:01:08.414168829Z",
            "Spec": {"Name": "greeting", "Labels": {"env": "prod"}, "Data": "aGVsbG8K"}
        });
        let expected = "ID:\t\t\thj9tfvxc3j60m1i7cderxm38w\nName:\t\t\tgreeting\nLabels:\n - env=prod\n\
            Created at:            \t2026-11-21 02:01:08.414168829 +0000 utc\n\
            Updated at:            \t2026-11-21 02:01:08.414168829 +0000 utc\nData:\nhello\n";
        assert_eq!(config(&value), expected);
    }
}
