//! OpenSSL's cipher lists, which libraries pass on from their users, for the suites of rustls.

use rustls::CipherSuite;

use super::failure::{Failure, check_size};

/// Several times the longest list in use, which names each suite that OpenSSL has.
const LIST_BYTES_MAX: usize = 16 << 10;

/// Each suite of TLS 1.2 with its name in OpenSSL. [`is_member`] reads the name's parts.
const TLS_1_2: [(CipherSuite, &str); 6] = [
    (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, "ECDHE-ECDSA-AES256-GCM-SHA384"),
    (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, "ECDHE-ECDSA-AES128-GCM-SHA256"),
    (CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-ECDSA-CHACHA20-POLY1305"),
    (CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384"),
    (CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "ECDHE-RSA-AES128-GCM-SHA256"),
    (CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-RSA-CHACHA20-POLY1305"),
];
const TLS_1_3: [(CipherSuite, &str); 3] = [
    (CipherSuite::TLS13_AES_256_GCM_SHA384, "TLS_AES_256_GCM_SHA384"),
    (CipherSuite::TLS13_AES_128_GCM_SHA256, "TLS_AES_128_GCM_SHA256"),
    (CipherSuite::TLS13_CHACHA20_POLY1305_SHA256, "TLS_CHACHA20_POLY1305_SHA256"),
];

/// A suite's names in OpenSSL and at IANA.
pub(super) fn names(suite: CipherSuite) -> (String, String) {
    let standard = format!("{suite:?}").replace("TLS13_", "TLS_");
    let known = TLS_1_2.iter().find(|(known, _)| *known == suite);
    (known.map_or_else(|| standard.clone(), |(_, name)| (*name).to_owned()), standard)
}

/// The suites that a list allows. The server chooses among them, so their order is not kept.
pub(super) fn select(list: &str) -> Result<Vec<CipherSuite>, Failure> {
    check_size("a cipher list", list.len(), LIST_BYTES_MAX)?;
    // A security level can follow a name without a separator.
    let separated = list.replace('@', ":@");
    let words = Vec::from_iter(separated.split([':', ',', ' ']));
    let is_too_strict =
        |word: &&&str| matches!(word.strip_prefix("@SECLEVEL="), Some("3" | "4" | "5"));
    if let Some(level) = words.iter().find(is_too_strict) {
        return Err(Failure::invalid(format!("`{level}` is not supported; use level 2 or lower")));
    }
    let older = TLS_1_2.iter().filter(|(_, name)| is_allowed(name, &words));
    let named = TLS_1_3.iter().filter(|(_, name)| words.contains(name));
    let mut suites = Vec::from_iter(older.chain(named).map(|(suite, _)| *suite));
    if suites.is_empty() {
        return Err(Failure::invalid(format!(
            "the cipher list `{list}` selects no supported cipher; allow ECDHE with AES-GCM or ChaCha20"
        )));
    }
    if !words.iter().any(|word| word.starts_with("TLS_")) {
        suites.extend(TLS_1_3.map(|(suite, _)| suite));
    }
    Ok(suites)
}

/// `!` bans a group, `-` removes it until it is added again, and `+` only reorders it.
fn is_allowed(name: &str, words: &[&str]) -> bool {
    let mut is_selected = false;
    for word in words {
        let groups = word.trim_start_matches(['!', '-', '+']);
        if groups.split('+').all(|group| is_member(name, group)) {
            match word.chars().next() {
                Some('!') => return false,
                Some('-') => is_selected = false,
                Some('+') => {}
                _ => is_selected = true,
            }
        }
    }
    is_selected
}

fn is_member(name: &str, group: &str) -> bool {
    match group {
        "ALL" | "DEFAULT" | "HIGH" | "TLSv1.2" => true,
        "ECDH" | "ECDHE" | "EECDH" | "kECDHE" | "kEECDH" => true,
        "AES" | "AESGCM" => name.contains("-AES"),
        "AES128" | "AES256" | "CHACHA20" | "ECDSA" => name.contains(group),
        "aECDSA" => name.contains("-ECDSA-"),
        "aRSA" => name.contains("-RSA-"),
        _ => name == group,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_selects_the_suites_that_openssl_would() {
        for (list, expected) in [
            ("DEFAULT@SECLEVEL=1", Some(9)),
            ("HIGH:!aNULL:!RSA:!SHA256", Some(9)),
            ("ECDHE+AESGCM:!ECDSA", Some(5)),
            ("ALL:-CHACHA20:aRSA", Some(8)),
            ("!CHACHA20:ALL:+AES", Some(7)),
            ("ECDHE-RSA-AES128-GCM-SHA256,AES128-SHA", Some(4)),
            ("TLS_AES_128_GCM_SHA256", Some(1)),
            ("RC4:+AES", None),
            ("ALL:@SECLEVEL=3", None),
            ("", None),
        ] {
            assert_eq!(select(list).ok().map(|suites| suites.len()), expected, "{list}");
        }
    }

    #[test]
    fn every_suite_of_the_provider_can_be_selected_by_its_name() {
        for suite in skep_tls::provider().cipher_suites {
            assert_eq!(select(&names(suite.suite()).0).unwrap()[0], suite.suite());
        }
    }
}
