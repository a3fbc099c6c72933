//! The cases of `chains.txt`, judged by Skep, by OpenSSL's client and by libpq.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::{fs, thread};

use super::super::settings::{NameCheck, Version};
use super::chains::{Files, Server, cases, path, table};

const MANUAL: &str = "../docs/reference/interfaces.md";

#[tokio::test]
#[ignore = "run by `cargo xtask soak originals`"]
async fn tls_differs_from_openssl_and_libpq_only_as_the_manual_says() {
    let manual = fs::read_to_string(path(MANUAL)).unwrap();
    let manual = manual.split("\n### Differences from OpenSSL\n").nth(1).unwrap();
    let manual = manual.split("\n#").next().unwrap();
    let (files, table, mut problems) = (Files::new(), table(), Vec::new());
    for case in cases(&table) {
        let server = files.serve(&case);
        let mut differences = differences_from_openssl(&files, &server).await;
        let chain = server.session(Version::Tls13, NameCheck::Off).await;
        let skep = chain.is_ok() && server.has_name_for_libpq();
        if skep != libpq_accepts(&files, &server) {
            // The manual's differences in names do not apply to libpq.
            let list = if chain.is_ok() { &mut problems } else { &mut differences };
            list.push(format!("{}: psql differs from {skep}, with {chain:?}", case.line));
        }
        let problem = match case.difference {
            None if !differences.is_empty() => differences.join("; "),
            Some(_) if differences.is_empty() => "there is no difference".to_owned(),
            Some(words) if !manual.contains(words) => format!("{MANUAL} does not list it"),
            _ => continue,
        };
        problems.push(format!("{}\n  {problem}", case.line));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

pub(super) async fn differences_from_openssl(files: &Files, server: &Server) -> Vec<String> {
    let mut differences = Vec::new();
    for (flag, skep) in [
        ("-tls1_2", server.session(Version::Tls12, NameCheck::CommonName).await),
        ("-tls1_3", server.session(Version::Tls13, NameCheck::CommonName).await),
        ("-partial_chain", server.connection().await),
    ] {
        if skep.is_ok() != openssl_accepts(files, server, flag) {
            differences.push(format!("s_client {flag} differs from {skep:?}"));
        }
    }
    differences
}

fn openssl_accepts(files: &Files, server: &Server, flag: &str) -> bool {
    let Server { address, host, .. } = server;
    let check = if host.parse::<std::net::IpAddr>().is_ok() { "ip" } else { "hostname" };
    let mut client = files.openssl(&format!(
        "s_client -connect {address} {flag} -verify_{check} {host} -verify_return_error \
         -auth_level 2 -CAfile trusted.pem -no-CApath -no-CAstore"
    ));
    client.output().unwrap().status.success()
}

/// A relay agrees to TLS as PostgreSQL does. If libpq accepts the server, it sends its login, in
/// which the database's name ends a line, and complains about the response.
fn libpq_accepts(files: &Files, server: &Server) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, address) = (listener.local_addr().unwrap().port(), server.address.clone());
    thread::spawn(move || -> io::Result<u64> {
        let (mut client, _) = listener.accept()?;
        client.read_exact(&mut [0; 8])?;
        client.write_all(b"S")?;
        let mut server = TcpStream::connect(address)?;
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        io::copy(&mut server, &mut client)
    });
    let options = format!(
        "host={} hostaddr=127.0.0.1 port={port} user=app dbname='databasex\n' gssencmode=disable \
         sslmode=verify-full sslrootcert=trusted.pem",
        server.host
    );
    let output =
        Command::new("psql").arg(options).env("LC_ALL", "C").current_dir(&files.0).output();
    String::from_utf8_lossy(&output.unwrap().stderr).contains("expected authentication request")
}
