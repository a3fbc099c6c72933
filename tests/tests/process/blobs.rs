//! `wasi:blobstore` on a volume and in a bucket.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use skep_tests::{Daemon, Setup, Tenant, free_port, http, wait_for};

fn send(port: u16, path: &str, body: &str) -> Result<String> {
    Ok(http::send(port, "POST", path, &[], body.as_bytes())?.body)
}

/// Calls every function, and passes an object of several pieces in both orders of calls.
fn check_calls(port: u16) -> Result<()> {
    wait_for("the task", || send(port, "/", ""), |body| body == "ok")?;
    assert_eq!(send(port, "/check", "")?, "ok");
    for verb in ["/put", "/put-then-name"] {
        let content = verb.repeat(600_000 / verb.len());
        assert_eq!(send(port, &format!("{verb}?a/b"), &content)?, "ok");
        ensure!(send(port, "/get?a/b", "")? == content, "{verb}");
    }
    Ok(())
}

#[test]
fn an_interrupted_write_leaves_the_old_blob_and_no_other_file() -> Result<()> {
    let (mut daemon, port) = (Daemon::start_swarm()?, free_port()?);
    daemon.load("blob-client", "app:1")?;
    let create = format!("service create -d --name web --restart-delay 1ms -p {port}:80 app:1");
    daemon.skep(&Vec::from_iter(create.split(' ')))?.ok()?;
    check_calls(port)?;
    assert_eq!(send(port, "/put?note", "old")?, "ok");
    let directory = daemon.data().join("worker/volumes/web-blobs/_data/.skep-uploads");
    let uploads = || Ok(fs::read_dir(&directory)?.count());
    for is_crash in [false, true] {
        let mut upload = TcpStream::connect(("127.0.0.1", port))?;
        upload
            .write_all(b"PUT /put?note HTTP/1.1\r\nhost: web\r\ncontent-length: 9000000\r\n\r\n")?;
        upload.write_all(&vec![b'x'; 2 << 20])?;
        wait_for("the upload's file", uploads, |count| *count == 1)?;
        if is_crash {
            daemon.kill()?;
            daemon.restart()?;
        }
        drop(upload);
        wait_for("its deletion", uploads, |count| *count == 0)?;
        wait_for("the old blob", || send(port, "/get?note", ""), |body| body == "old")?;
    }
    Ok(())
}

#[test]
fn a_tenant_reaches_its_bucket_by_its_egress_rules_and_cannot_read_the_key() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let s3_port = listener.local_addr()?.port();
    let server = format!("host.docker.internal:{s3_port}");
    let args = vec![format!("--allow-host-port={s3_port}")];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    std::thread::spawn(move || {
        let mut objects = BTreeMap::new();
        listener.incoming().flatten().for_each(|client| drop(serve_s3(&client, &mut objects)));
    });
    let ann = Tenant::create(&daemon, "ann", &format!("--egress {server}"), &["blob-client"])?;
    fs::write(daemon.dir().join("key"), "ann:sesame")?;
    ann.run("secret create ann_key key")?.ok()?;
    let option = json!({"bucket": "s3://media/app", "endpoint": format!("http://{server}"),
        "credentials_secret": "ann_key"});
    let flags = format!("--secret ann_key -l skep.blobs={option} -l skep.egress={server}");
    let port = ann.serve("web", &flags, "blob-client")?;
    check_calls(port)?;
    let read = send(port, "/file?/run/secrets/ann_key", "")?;
    ensure!(read.starts_with("No such file"), "{read}");
    let error = ann.run("service update -d --secret-rm ann_key ann_web")?.refused()?;
    ensure!(error.contains("has no secret at"), "{error}");
    ann.run("service update -d --label-add skep.egress= ann_web")?.ok()?;
    wait_for("a denial", || send(port, "/", ""), |body| body.contains("`egress` permits it"))?;
    Ok(())
}

/// Responds to one request as a bucket that ignores ranges. Keys stay percent-encoded.
fn serve_s3(mut client: &TcpStream, objects: &mut BTreeMap<String, Vec<u8>>) -> Result<()> {
    let mut input = BufReader::new(client);
    let lines = input.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut content = vec![0; length.unwrap_or(0)];
    input.read_exact(&mut content)?;
    let (method, target) =
        head.first().and_then(|it| it.split_once(" /media/")).context("no path")?;
    let (key, query) = target.split_once('?').context("no signature")?;
    ensure!(query.contains("X-Amz-Credential=ann"));
    let prefix = query.split(['&', ' ']).find_map(|pair| pair.strip_prefix("prefix="));
    let found = match (method, prefix) {
        (_, Some(prefix)) => {
            let keys = objects.keys().filter(|key| key.starts_with(&prefix.replace("%2F", "/")));
            let rows =
                Vec::from_iter(keys.map(|key| format!("<Contents><Key>{key}</Key></Contents>")));
            let rows = rows.concat() + "<EncodingType>url</EncodingType>";
            Some(format!("<ListBucketResult>{rows}</ListBucketResult>").into_bytes())
        }
        ("PUT", _) => {
            objects.insert(key.to_owned(), content);
            Some(Vec::new())
        }
        ("DELETE", _) => objects.remove(key).map(|_| Vec::new()),
        _ => objects.get(key).cloned(),
    };
    let status = if found.is_some() { "200 OK" } else { "404 Not Found" };
    let body = found.unwrap_or_else(|| "<Error><Code>NoSuchKey</Code></Error>".into());
    let headers = "connection: close\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
    write!(client, "HTTP/1.1 {status}\r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len())?;
    Ok(client.write_all(if method == "HEAD" { &[] } else { &body })?)
}
