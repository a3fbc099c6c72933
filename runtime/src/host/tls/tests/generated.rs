//! Generated chains, each judged by Skep and by OpenSSL's client. They have none of the manual's differences.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};

use super::chains::{Case, Files};
use super::originals::differences_from_openssl;

/// The choices for each property of any certificate, in the words of `chains.txt`.
const ANY: &[&[&str]] = &[
    &["expired", "future", "v1"],
    &["key=P-384", "key=P-521", "key=ed25519", "key=rsa:2048", "key=rsa:1024"],
    &["md=sha1", "md=sha384", "md=sha512"],
    &[
        "extendedKeyUsage=serverAuth",
        "extendedKeyUsage=clientAuth",
        "extendedKeyUsage=critical,serverAuth,clientAuth",
    ],
    &["1.2.3.4=DER:0500", "1.2.3.4=critical,DER:0500", "certificatePolicies=critical,1.2.3.4"],
    &["authorityKeyIdentifier=none", "authorityKeyIdentifier=keyid,issuer:always"],
];
const AUTHORITY: &[&[&str]] = &[
    &["trusted", "unsent", "trusted unsent"],
    &[
        "basicConstraints=",
        "basicConstraints=CA:FALSE",
        "basicConstraints=CA:TRUE,pathlen:0",
        "basicConstraints=CA:TRUE,pathlen:1",
    ],
    &["keyUsage=keyCertSign", "keyUsage=critical,keyCertSign,cRLSign", "keyUsage=digitalSignature"],
    &[
        "nameConstraints=critical,permitted;DNS:example.test",
        "nameConstraints=permitted;DNS:.example.test,excluded;DNS:a.test",
        "nameConstraints=permitted;DNS:a.test",
        "nameConstraints=excluded;DNS:example.test",
        "nameConstraints=permitted;IP:10.0.0.0/255.0.0.0",
        "nameConstraints=excluded;IP:10.99.0.0/255.255.0.0",
    ],
    &["subjectAltName=DNS:a.test", "subjectAltName=DNS:ca.example.test"],
];
const SERVER: &[&[&str]] = &[
    &["basicConstraints=CA:FALSE", "basicConstraints=critical,CA:TRUE"],
    &["keyUsage=critical,digitalSignature", "keyUsage=digitalSignature,keyCertSign"],
    &["nsCertType=server", "nsCertType=client"],
    &[
        "subjectAltName=DNS:*.example.test",
        "subjectAltName=DNS:DB.example.test,DNS:a.test",
        "subjectAltName=DNS:db.example.test,IP:10.99.0.1",
        "subjectAltName=IP:10.99.0.1 host=10.99.0.1",
        "subjectAltName=IP:10.99.0.1",
        "subjectAltName=",
    ],
    &["cn=db.example.test", "cn=a.test"],
];

/// Most properties keep their defaults, so that many chains are valid.
fn certificate(role: &'static str, own: &[&'static [&str]]) -> BoxedStrategy<String> {
    let word = |it: &&'static [&'static str]| prop::option::weighted(0.15, select(*it));
    let words = Vec::from_iter(ANY.iter().chain(own).map(word));
    words
        .prop_map(move |it| {
            Vec::from_iter([role].into_iter().chain(it.into_iter().flatten())).join(" ")
        })
        .boxed()
}

fn chain() -> impl Strategy<Value = String> {
    let authorities = prop::collection::vec(certificate("ca", AUTHORITY), 0..4);
    (authorities, certificate("server", SERVER))
        .prop_map(|(authorities, server)| [authorities, vec![server]].concat().join(" > "))
}

fn compare(cases: u32) {
    let files = Files::new();
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let result = TestRunner::new(config).run(&chain(), |chain| {
        let line = format!("{chain} => as OpenSSL");
        let server = files.serve(&Case::parse(&line));
        let differences = tokio.block_on(differences_from_openssl(&files, &server));
        prop_assert!(differences.is_empty(), "{}", differences.join("; "));
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn generated_chains_are_judged_as_with_openssl() {
    compare(25);
}

#[test]
#[ignore = "run by `cargo xtask soak originals`"]
fn many_generated_chains_are_judged_as_with_openssl() {
    compare(2000);
}
