//! `curl` and `wget`, over the task's `wasi:http`.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bashkit::builtins::{Context, resolve_path};
use bashkit::streams::{Fd, race, reason};
use url::{Position, Url};
use wasip2::http::outgoing_handler::handle;
use wasip2::http::types::{
    ErrorCode, Fields, IncomingResponse, Method, OutgoingBody, OutgoingRequest, RequestOptions,
    Scheme,
};

use crate::filters::{complain, create};
use crate::options::{Options, Spec, unsupported, usage};
use crate::{reactor, streams};

pub const CURL: Spec = "f|fail s|silent S|show-error L|location I|head i|include o|output= \
    X|request= H|header= d|data= u|user= A|user-agent= m|max-time= connect-timeout= w|write-out= \
    k|insecure no-progress-meter noproxy= retry= retry-delay= retry-connrefused retry-all-errors";
pub const WGET: Spec = "q|quiet no-verbose spider O|output-document= T|timeout= t|tries= header= \
    post-data= no-proxy no-check-certificate";
const REDIRECTS_MAX: usize = 20;
/// As in curl, which doubles its pause up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(600);

/// An exit code of curl, and its reason.
type Failure = (i32, String);

struct Request {
    method: String,
    url: Url,
    headers: Vec<(String, Vec<u8>)>,
    body: Option<Vec<u8>>,
    connect_limit: Option<Duration>,
}

impl Request {
    fn new(options: &Options, headers: Vec<&str>, body: Option<Vec<u8>>) -> io::Result<Self> {
        let url = match &options.operands[..] {
            [] => return Err(usage("it needs a URL")),
            [url] => url,
            _ => return Err(unsupported("only one URL is supported")),
        };
        let whole = if url.contains("://") { url.clone() } else { format!("http://{url}") };
        let parsed = Url::parse(&whole).ok().filter(|it| ["http", "https"].contains(&it.scheme()));
        let url = parsed.ok_or_else(|| usage(format!("`{url}` is not an HTTP or HTTPS URL")))?;
        if url.scheme() == "https" && (options.has("k") || options.has("no-check-certificate")) {
            return Err(unsupported("the check of a certificate cannot be turned off"));
        }
        let method = if body.is_some() { "POST" } else { "GET" }.to_owned();
        let mut request = Self { method, url, headers: Vec::new(), body, connect_limit: None };
        for header in headers {
            let (name, value) = header
                .split_once(':')
                .ok_or_else(|| usage(format!("`{header}` is not a header")))?;
            if name.eq_ignore_ascii_case("host") {
                return Err(unsupported("the header Host cannot be set; put the name in the URL"));
            }
            request.headers.push((name.to_lowercase(), value.trim().into()));
        }
        if let Some(length) = request.body.as_ref().map(Vec::len) {
            request.default("content-type", "application/x-www-form-urlencoded");
            request.default("content-length", &length.to_string());
        }
        request.default("accept", "*/*");
        let in_url = format!("{}:{}", request.url.username(), request.url.password().unwrap_or(""));
        let in_url = decoded(&in_url);
        if let Some(login) = options.get("u").or(Some(in_url.as_str()).filter(|it| *it != ":")) {
            request.default("authorization", &format!("Basic {}", BASE64.encode(login)));
        }
        Ok(request)
    }

    fn default(&mut self, name: &str, value: &str) {
        if self.headers.iter().all(|header| header.0 != name) {
            self.headers.push((name.to_owned(), value.into()));
        }
    }

    async fn send(&self) -> Result<IncomingResponse, Failure> {
        let invalid = |()| (3, "the method or URL is not valid".to_owned());
        let fields = Fields::new();
        for (name, value) in &self.headers {
            fields
                .append(name, value)
                .map_err(|_| (2, format!("the header {name} cannot be set")))?;
        }
        let (request, url) = (OutgoingRequest::new(fields), &self.url);
        request.set_method(&Method::Other(self.method.clone())).map_err(invalid)?;
        let scheme = if url.scheme() == "https" { Scheme::Https } else { Scheme::Http };
        request.set_scheme(Some(&scheme)).map_err(invalid)?;
        request
            .set_authority(Some(&url[Position::BeforeHost..Position::AfterPort]))
            .map_err(invalid)?;
        request
            .set_path_with_query(Some(&url[Position::BeforePath..Position::AfterQuery]))
            .map_err(invalid)?;
        let (body, settings) = (request.body().map_err(invalid)?, RequestOptions::new());
        settings
            .set_connect_timeout(self.connect_limit.map(|it| it.as_nanos() as u64))
            .map_err(invalid)?;
        let response = handle(request, Some(settings)).map_err(|code| self.failure(code))?;
        if let Some(bytes) = &self.body {
            // The response says why it failed.
            let _ = streams::write(&body.write().map_err(invalid)?, bytes).await;
        }
        let _ = OutgoingBody::finish(body, None);
        reactor::ready(response.subscribe()).await;
        let result =
            response.get().and_then(Result::ok).unwrap_or(Err(ErrorCode::InternalError(None)));
        result.map_err(|code| self.failure(code))
    }

    fn failure(&self, code: ErrorCode) -> Failure {
        let (number, why) = match code {
            ErrorCode::DnsError(_) | ErrorCode::DnsTimeout => (6, "the name is not known".into()),
            ErrorCode::ConnectionRefused => (7, "the connection was refused".into()),
            ErrorCode::HttpRequestDenied => (7, "the task may not connect to it".into()),
            ErrorCode::ConnectionTimeout => (28, "the connection timed out".into()),
            ErrorCode::TlsCertificateError => (60, "its certificate is not valid".into()),
            ErrorCode::InternalError(Some(text)) => (7, text),
            other => (7, other.to_string()),
        };
        (number, format!("{}: {why}", &self.url[Position::BeforeHost..Position::AfterPort]))
    }

    /// Sends it, and again to each new location if it `follows`.
    async fn fetch(mut self, follows: bool) -> Result<IncomingResponse, Failure> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.send().await?;
            let (status, location) = (response.status(), response.headers().get("location").pop());
            let next = location.and_then(|it| self.url.join(&String::from_utf8_lossy(&it)).ok());
            let Some(next) = next.filter(|_| follows && matches!(status, 301..=303 | 307 | 308))
            else {
                return Ok(response);
            };
            if next.origin() != self.url.origin() {
                self.headers.retain(|header| !["authorization", "cookie"].contains(&&*header.0));
            }
            if status <= 303 && self.body.take().is_some() {
                self.headers.retain(|header| !header.0.starts_with("content-"));
                "GET".clone_into(&mut self.method);
            }
            self.url = next;
        }
        Err((47, format!("there are more than {REDIRECTS_MAX} redirects")))
    }
}

/// Undoes the `%` escapes of a URL's login, which has no plain `=`.
fn decoded(login: &str) -> String {
    let escaped = login.replace('+', "%2B").replace('&', "%26");
    url::form_urlencoded::parse(escaped.as_bytes()).map(|(text, _)| text.into_owned()).collect()
}

async fn save(response: &IncomingResponse, output: &Fd) -> Result<(), Failure> {
    let broken = |why: &str| (18, format!("the response is incomplete: {why}"));
    let body = response.consume().map_err(|()| broken("it has no body"))?;
    let input = body.stream().map_err(|()| broken("it has no body"))?;
    loop {
        match streams::read(&input).await.map_err(|error| broken(&reason(&error)))? {
            bytes if bytes.is_empty() => return Ok(()),
            bytes => output.write(&bytes).await.map_err(unwritable)?,
        }
    }
}

fn unwritable(error: io::Error) -> Failure {
    (23, format!("cannot write the output: {}", reason(&error)))
}

async fn within(
    limit: Option<Duration>,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let result = race(work, reactor::sleep(limit.unwrap_or(Duration::MAX))).await;
    result.unwrap_or_else(|()| Err((28, "the operation timed out".to_owned())))
}

/// The values of `-d`, from which a file loses its line ends.
async fn form(call: &Context<'_>, options: &Options) -> io::Result<Option<Vec<u8>>> {
    let mut parts = Vec::new();
    for part in options.all("d") {
        let mut bytes = match part.strip_prefix('@') {
            Some("-") => call.io().fd(0).take(|_| None).await?,
            Some(name) => {
                call.fs.read_file(&resolve_path(call.cwd, name)).await.map_err(io::Error::other)?
            }
            None => part.into(),
        };
        bytes.retain(|byte| !part.starts_with('@') || !b"\r\n".contains(byte));
        parts.push(bytes);
    }
    Ok(options.has("d").then(|| parts.join(&b'&')))
}

/// One attempt of `curl`.
async fn transfer(
    call: &Context<'_>,
    options: &Options,
    request: Request,
    status: &mut u16,
) -> Result<(), Failure> {
    let response = request.fetch(options.has("L")).await?;
    *status = response.status();
    if options.has("f") && *status >= 400 {
        return Err((22, format!("The requested URL returned error: {status}")));
    }
    let output = create(call, options.get("o").unwrap_or("-"), false).map_err(unwritable)?;
    if options.has("I") || options.has("i") {
        let phrase = http::StatusCode::from_u16(*status).ok().and_then(|it| it.canonical_reason());
        let mut head = format!("HTTP/1.1 {status} {}\r\n", phrase.unwrap_or_default());
        for (name, value) in response.headers().entries() {
            head += &format!("{name}: {}\r\n", String::from_utf8_lossy(&value));
        }
        output.write((head + "\r\n").as_bytes()).await.map_err(unwritable)?;
    }
    save(&response, &output).await
}

pub async fn curl(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let report = options.get("w").unwrap_or_default();
    let report = report.replace("\\n", "\n").replace("\\r", "\r").replace("\\t", "\t");
    let rest = report.replace("%{http_code}", "");
    if report.starts_with('@')
        || ["%{", "%%", "%header{", "%output{"].iter().any(|it| rest.contains(*it))
    {
        return Err(unsupported("-w supports only %{http_code}"));
    }
    let (body, mut retries) =
        (form(call, &options).await?, options.number("retry")?.unwrap_or(0_u32));
    let mut pause = Duration::from_secs(1);
    let (status, result) = loop {
        let mut request = Request::new(&options, options.all("H"), body.clone())?;
        request.default("user-agent", options.get("A").unwrap_or("curl"));
        request.connect_limit = options.seconds("connect-timeout")?;
        if let Some(method) = options.get("X").or(options.has("I").then_some("HEAD")) {
            method.clone_into(&mut request.method);
        }
        let (limit, mut status) = (options.seconds("m")?, 0);
        let result = within(limit, transfer(call, &options, request, &mut status)).await;
        let code = result.as_ref().err().map_or(0, |failure| failure.0);
        let is_transient = matches!(status, 408 | 429 | 500 | 502..=504)
            || matches!(code, 6 | 28)
            || (code == 7 && options.has("retry-connrefused"))
            || (code != 0 && options.has("retry-all-errors"));
        if retries == 0 || !is_transient {
            break (status, result);
        }
        let delay = options.seconds("retry-delay")?.unwrap_or(pause);
        reactor::sleep(delay).await;
        (retries, pause) = (retries - 1, RETRY_PAUSE_MAX.min(2 * pause));
    };
    call.io()
        .fd(1)
        .write(report.replace("%{http_code}", &format!("{status:03}")).as_bytes())
        .await?;
    let Err((code, why)) = result else { return Ok(0) };
    if !options.has("s") || options.has("S") {
        complain(call, format!("curl: ({code}) {why}")).await;
    }
    Ok(code)
}

pub async fn wget(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let body = options.get("post-data").map(Vec::from);
    let mut result = Ok(());
    for _ in 0..options.number("t")?.unwrap_or(1_u32).max(1) {
        let mut request = Request::new(&options, options.all("header"), body.clone())?;
        request.default("user-agent", "Wget");
        let last = request.url.path().rsplit('/').next().filter(|name| !name.is_empty());
        let name = options.get("O").or(last).unwrap_or("index.html").to_owned();
        let exists = crate::paths::resolve(call.cwd, &name).is_ok_and(|it| it.exists());
        if !options.has("O") && !options.has("spider") && exists {
            return Err(io::Error::other(format!("{name} exists; name the file with -O")));
        }
        let limit = options.seconds("T")?.unwrap_or(Duration::MAX);
        result = match race(request.fetch(true), reactor::sleep(limit)).await {
            Err(()) => Err((28, "the operation timed out".to_owned())),
            Ok(Err(failure)) => Err(failure),
            Ok(Ok(it)) if it.status() >= 400 => Err((22, format!("ERROR {}", it.status()))),
            Ok(Ok(_)) if options.has("spider") => Ok(()),
            Ok(Ok(response)) => save(&response, &create(call, &name, false)?).await,
        };
        if !matches!(result, Err((18 | 28, _))) {
            break;
        }
    }
    let Err((code, why)) = result else { return Ok(0) };
    if !options.has("q") {
        complain(call, format!("wget: {why}")).await;
    }
    Ok([(22, 8), (23, 3), (60, 5)].iter().find(|it| it.0 == code).map_or(4, |it| it.1))
}
