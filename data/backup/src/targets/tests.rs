//! The directory target, and a bucket's server that misbehaves. `cargo xtask soak backup` uses a
//! real S3 server.

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

const SET: &str = "0000000000000000000000001";

fn directory(path: &std::path::Path) -> Target {
    Target::open(&Location::parse(path.to_str().unwrap(), "", "").unwrap(), None).unwrap()
}

/// A bucket whose server gives these responses in turn, and the request lines that it received.
async fn bucket(responses: Vec<(&'static str, String)>) -> (Target, Arc<Mutex<Vec<String>>>) {
    bucket_at("127.0.0.1", responses).await
}

/// A body is cut at a `|`.
#[expect(clippy::disallowed_methods, reason = "the name must lead to the mock")]
async fn bucket_at(
    host: &str,
    responses: Vec<(&'static str, String)>,
) -> (Target, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let endpoint = format!("http://{host}:{}", address.port());
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    tokio::spawn(async move {
        for (head, body) in responses {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut request = String::new();
            while stream.read_line(&mut request).await.unwrap() > 2 {}
            let sent = request.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut content = vec![0; sent.map_or(0, |bytes| bytes.parse().unwrap())];
            stream.read_exact(&mut content).await.unwrap();
            seen.lock().push(request);
            let (length, body) = (body.replace('|', "").len(), body.split('|').next().unwrap());
            let response = format!(
                "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            // The client may stop reading a response that is too large.
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    let location = Location::parse("s3://backups/prod", &endpoint, "").unwrap();
    let credentials = Credentials::parse(b"access:hunter2").unwrap();
    let mut target = Target::open(&location, Some(&credentials)).unwrap();
    if let (Backend::Bucket(bucket), "backups.s3.test") = (&mut target.0, host) {
        let client = reqwest::Client::builder().no_proxy().resolve(host, address);
        let client = client.tls_backend_preconfigured(skep_images::Roots::System.tls().unwrap());
        Arc::get_mut(bucket).unwrap().client =
            super::s3::request::Transport::Own(client.build().unwrap());
    }
    (target, requests)
}

#[tokio::test]
async fn a_directory_stores_only_complete_objects_and_replaces_none() {
    let root = tempfile::tempdir().unwrap();
    let target = directory(&root.path().join("new"));
    target.create_set(SET).await.unwrap();
    target.probe(SET).await.unwrap();
    assert_eq!(target.sets().await.unwrap(), [SET]);
    let marker = std::fs::read(root.path().join("new").join(SET).join("skep-backup")).unwrap();
    assert_eq!(marker, b"skep backup set 1\n");

    let (prefix, name) = (format!("{SET}/logs/"), format!("{SET}/logs/g/1"));
    let content = Vec::from_iter((0..2 * directory::PART_BYTES).map(|index| (index % 251) as u8));
    let mut abandoned = target.create(&name).unwrap();
    abandoned.write(&content).await.unwrap();
    drop(abandoned);
    assert_eq!(target.list(&prefix).await.unwrap(), [""; 0]);

    target.put(&name, &content).await.unwrap();
    assert_eq!(target.put(&name, b"other").await.unwrap_err().kind, ErrorKind::AlreadyExists);
    assert!(target.get(&name, content.len()).await.unwrap() == content);
    assert_eq!(target.list(&prefix).await.unwrap(), [name.as_str()]);
    assert_eq!(target.list_sizes(&prefix).await.unwrap(), [(name.clone(), content.len() as u64)]);
    assert_eq!(target.children(&prefix).await.unwrap(), ["g"]);
    target.replace(&name).unwrap().finish().await.unwrap();
    assert_eq!(target.get(&name, 1).await.unwrap(), b"");
    target.delete_all(vec![name.clone(), name.clone()]).await.unwrap();
    assert_eq!(target.children(&prefix).await.unwrap(), [""; 0]);
    assert_eq!(target.get(&name, 1).await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn nothing_is_written_to_an_empty_mount_point() {
    let root = tempfile::tempdir().unwrap();
    let error = directory(root.path()).put(&format!("{SET}/blobs/x"), b"x").await.unwrap_err();
    assert!(error.message.contains("does not contain this swarm's backup set"), "{error}");
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_listing_follows_its_pages_and_retries_a_server_error() {
    let page = |key: &str, rest: &str| {
        let xmlns = "http://s3.amazonaws.com/doc/2006-03-01/";
        let contents = format!("<Contents><Key>prod/s/{key}</Key></Contents>");
        (
            "200 OK",
            format!("<ListBucketResult xmlns=\"{xmlns}\">{contents}{rest}</ListBucketResult>"),
        )
    };
    let more = "<IsTruncated>true</IsTruncated><NextContinuationToken>t2</NextContinuationToken>";
    let responses = vec![page("a", more), ("503 Slow Down", String::new()), page("b", "")];
    let (target, requests) = bucket(responses).await;
    assert_eq!(target.list("s/").await.unwrap(), ["s/a", "s/b"]);
    assert!(requests.lock()[2].contains("continuation-token=t2"));
}

#[tokio::test]
async fn a_listing_is_read_with_an_older_namespace_or_none() {
    for xmlns in [" xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
        let contents = "<Contents><Key>prod/s/a</Key></Contents>";
        let page = format!("<ListBucketResult{xmlns}>{contents}</ListBucketResult>");
        let (target, _) = bucket(vec![("200 OK", page)]).await;
        assert_eq!(target.list("s/").await.unwrap(), ["s/a"], "{xmlns}");
    }
}

#[tokio::test]
async fn each_step_of_an_upload_survives_a_transient_failure() {
    let created =
        "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>";
    let stored = "x".repeat(9 << 20);
    let responses = [
        ("503 Slow Down", ""),
        ("400 Bad Request", "<Error><Code>RequestTimeout</Code></Error>"),
        ("200 OK", ""),
        ("200 OK", created),
        ("429 Too Many Requests", ""),
        ("200 OK\r\netag: a", ""),
        ("200 OK\r\netag: b", ""),
        ("200 OK", "<Error><Code>InternalError</Code></Error>"),
        ("200 OK", "<Complete|MultipartUploadResult/>"),
        ("404 Not Found", "<Error><Code>NoSuchUpload</Code></Error>"),
        ("200 OK", stored.as_str()),
    ];
    let (target, requests) = bucket(responses.map(|(head, body)| (head, body.into())).into()).await;
    target.put(&format!("{SET}/blobs/small"), b"x").await.unwrap();
    target.put(&format!("{SET}/blobs/large"), &vec![0; 9 << 20]).await.unwrap();
    assert_eq!(requests.lock().len(), responses.len());
    let puts = Vec::from_iter(requests.lock().iter().filter(|it| it.starts_with("PUT")).cloned());
    assert!(puts[0].contains("content-md5: ndTkYSaMgDT1yFZOFVxnpg=="), "{}", puts[0]);
    assert!(puts.iter().all(|request| request.contains("SignedHeaders=content-md5")));
}

#[tokio::test]
async fn only_the_uploads_that_a_task_has_marked_are_aborted() {
    let objects = |target: Target| match target.0 {
        Backend::Bucket(bucket) => Objects(bucket, "tmp"),
        Backend::Directory(_) => unreachable!(),
    };
    let lines = |requests: &Mutex<Vec<String>>| {
        Vec::from_iter(requests.lock().iter().map(|it| it.split('?').next().unwrap().to_owned()))
    };
    let ok = |body: &str| ("200 OK\r\netag: a", body.to_owned());
    let created =
        "<InitiateMultipartUploadResult><UploadId>own</UploadId></InitiateMultipartUploadResult>";
    let responses = [created, "", "", "", "<CompleteMultipartUploadResult/>", ""];
    let (target, requests) = bucket(responses.map(ok).into()).await;
    let mut writer = objects(target).replace("a");
    writer.write(&vec![0; 9 << 20]).await.unwrap();
    writer.finish().await.unwrap();
    let sent = lines(&requests);
    let marker = sent[1].strip_prefix("PUT /backups/").unwrap();
    assert!(marker.starts_with("prod/tmp/") && sent[5] == format!("DELETE /backups/{marker}"));

    let old = "2020-01-01T00:00:00.000Z";
    let left =
        format!("<Contents><Key>{marker}</Key><LastModified>{old}</LastModified></Contents>");
    let uploads = ["foreign", "own"].map(|id| {
        format!("<Upload><Key>prod/a</Key><UploadId>{id}</UploadId><Initiated>{old}</Initiated>")
    });
    let responses = vec![
        ok(&format!("<ListBucketResult>{left}</ListBucketResult>")),
        ok(&format!(
            "<ListMultipartUploadsResult>{}</ListMultipartUploadsResult>",
            uploads.concat()
        )),
        ok(""),
        ok(""),
    ];
    let (target, requests) = bucket(responses).await;
    objects(target).delete_abandoned(skep_api::Time::from_secs(1_700_000_000)).await.unwrap();
    assert!(requests.lock()[2].contains("uploadId=own"), "{requests:?}");
    assert_eq!(lines(&requests)[2..], ["DELETE /backups/prod/a", sent[5].as_str()]);
}

#[tokio::test]
async fn a_cut_download_resumes_unless_the_object_has_changed() {
    for (head, rest, is_whole) in [
        ("206 Partial Content\r\netag: a\r\ncontent-range: bytes 2-3/4", "cd", true),
        ("200 OK\r\netag: a", "abcd", true),
        ("206 Partial Content\r\netag: b\r\ncontent-range: bytes 2-3/4", "xy", false),
        ("206 Partial Content\r\netag: a\r\ncontent-range: bytes 1-2/4", "bc", false),
    ] {
        let responses = [("200 OK\r\netag: a", "ab|cd"), ("503 Slow Down", ""), (head, rest)];
        let (target, requests) =
            bucket(responses.map(|(head, body)| (head, body.into())).into()).await;
        let expected = if is_whole { Ok(b"abcd".to_vec()) } else { Err(ErrorKind::Unavailable) };
        assert_eq!(target.get("s/x", 9).await.map_err(|error| error.kind), expected, "{head}");
        assert!(requests.lock()[2].contains("range: bytes=2-"));
    }
}

#[tokio::test]
async fn a_host_that_begins_with_the_bucket_is_addressed_in_the_style_that_it_accepts() {
    let listing = ("200 OK", "<ListBucketResult></ListBucketResult>".to_owned());
    let refusal = ("404 Not Found", "<Error><Code>NoSuchKey</Code></Error>".to_owned());
    for (mut responses, expected) in [
        (vec![listing.clone()], "GET /backups/prod/s/x?"),
        (vec![refusal, listing], "GET /prod/s/x?"),
    ] {
        responses.push(("200 OK", "x".into()));
        let (target, requests) = bucket_at("backups.s3.test", responses).await;
        assert_eq!(target.get("s/x", 1).await.unwrap(), b"x");
        let last = requests.lock().pop().unwrap();
        assert!(last.starts_with(expected) && last.contains("host: backups.s3.test:"), "{last}");
    }
}

#[tokio::test]
async fn an_upload_that_was_stored_despite_an_error_succeeds() {
    let refused = Err(ErrorKind::AlreadyExists);
    for failure in ["504 Gateway Timeout", "not HTTP"] {
        for (stored, expected) in [("ab", Ok(())), ("a", refused), ("abc", refused)] {
            let responses = [(failure, ""), ("412 Precondition Failed", ""), ("200 OK", stored)];
            let (target, _) =
                bucket(responses.map(|(head, body)| (head, body.into())).into()).await;
            let result = target.put(&format!("{SET}/blobs/x"), b"ab").await;
            assert_eq!(result.map_err(|error| error.kind), expected, "{failure}, {stored}");
        }
    }
}

#[test]
fn amazons_address_follows_the_region_and_the_name() {
    for (target, region, host, is_label) in [
        ("s3://new-1", "cn-north-1", "s3.cn-north-1.amazonaws.com.cn", true),
        ("s3://a.b", "eusc-de-east-1", "s3.eusc-de-east-1.amazonaws.eu", false),
        ("s3://Old_name", "", "s3.us-east-1.amazonaws.com", false),
    ] {
        let Kind::Bucket(address) = Location::parse(target, "", region).unwrap().kind else {
            panic!("{target} is a bucket");
        };
        assert_eq!((address.endpoint.host_str(), address.is_host_label()), (Some(host), is_label));
    }
}

#[test]
fn parts_grow_unless_the_server_needs_equal_ones() {
    let mebibytes =
        |host| [0, 2000, 9999].map(|earlier| s3::upload::part_bytes(host, earlier) >> 20);
    assert_eq!(mebibytes("s3.example.com"), [8, 16, 40]);
    assert_eq!(mebibytes("account.eu.r2.cloudflarestorage.com"), [24; 3]);
}

#[tokio::test]
async fn a_refusal_shows_no_credential_and_a_redirect_is_not_followed() {
    let denied = "<Error><Code>AccessDenied</Code><Message>X-Amz-Signature=abc</Message></Error>";
    let (target, requests) = bucket(vec![
        ("307 Temporary Redirect\r\nlocation: /elsewhere", String::new()),
        ("403 Forbidden", denied.to_owned()),
        ("200 OK", "x".repeat(9 << 20)),
        ("200 OK", "<html></html>".to_owned()),
    ])
    .await;
    // The last attempt finds the server gone.
    for reason in ["307", "403 Forbidden AccessDenied", "exceeds", "a listing", "failed"] {
        let error = format!("{:?}", target.list("s/").await.unwrap_err());
        assert!(error.contains(reason), "{error}");
        assert!(!error.contains("X-Amz") && !error.contains("hunter2"), "{error}");
    }
    assert!(requests.lock().iter().all(|request| request.starts_with("GET /backups/")));
}

#[test]
fn invalid_targets_name_the_rule_and_no_password() {
    for (target, endpoint, rule) in [
        ("backups", "", "is not a backup target"),
        ("/srv/../etc", "", "is not a backup target"),
        ("/srv", "https://s3.example.com", "only to an `s3://` target"),
        ("s3://", "", "letters, digits"),
        ("s3://user:hunter2@bucket", "", "letters, digits"),
        ("s3://bucket/a/../b", "", "letters, digits"),
        ("s3://bucket", "s3.example.com", "HTTP or HTTPS URL"),
        ("s3://bucket", "https://user:hunter2@example.com", "without a login"),
    ] {
        let message = Location::parse(target, endpoint, "").unwrap_err().message;
        assert!(message.contains(rule) && !message.contains("hunter2"), "{target}: {message}");
    }
    assert_eq!(Location::parse("s3://b/p/", "", ""), Location::parse("s3://b/p", "", "us-east-1"));
}

#[test]
fn credentials_are_read_in_the_common_formats() {
    for text in [
        "key:se/cr=et\n",
        "\u{feff}# the bucket\r\nkey:se/cr=et\t# since May\r\n",
        "AWS_ACCESS_KEY_ID=key  # checked\rAWS_SECRET_ACCESS_KEY=\"se/cr=et\"\rAWS_SESSION_TOKEN=",
        "AWS_ACCESS_KEY_ID=key\r\nexport AWS_SECRET_ACCESS_KEY='se/cr=et'\n",
        "[default]\naws_access_key_id = key\naws_secret_access_key = se/cr=et",
    ] {
        let Credentials(parsed) = Credentials::parse(text.as_bytes()).unwrap();
        assert_eq!((parsed.key(), parsed.secret(), parsed.token()), ("key", "se/cr=et", None));
    }
    let utf16 = Vec::from_iter("\u{feff}key:secret".encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(Credentials::parse(&utf16).unwrap().0.secret(), "secret");
    let two_profiles = "aws_access_key_id=a\naws_secret_access_key=b\naws_access_key_id=c";
    for text in ["", "hunter2", "key:", "a:b\nc:d", two_profiles] {
        assert!(Credentials::parse(text.as_bytes()).is_err(), "{text}");
    }
}
