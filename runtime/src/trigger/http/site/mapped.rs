//! Serves the directories of the option `static_files` before a task's app.
//!
//! Unlike a site's files, these can change, so nothing is cached. The app gets each request that names
//! no file, or a hidden one.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use skep_api::StaticFiles;
use tokio::sync::Semaphore;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::{Error, WasiBody};

use super::files::{CHUNK_MAX, READS_MAX, is_missing};
use super::request::{Selection, file_path, select};
use crate::host::files::Tree;
use crate::trigger::http::handler::{BoxedRequest, HttpResponse, plain};

pub(in crate::trigger::http) struct Mapped {
    entries: Vec<StaticFiles>,
    tree: Arc<Tree>,
    reads: Arc<Semaphore>,
}

/// A file as it was when its response began.
struct Found {
    directory: String,
    rest: String,
    size: u64,
    modified: SystemTime,
}

impl Mapped {
    pub(in crate::trigger::http) fn new(
        entries: &[StaticFiles],
        tree: &Arc<Tree>,
    ) -> Option<Arc<Self>> {
        (!entries.is_empty()).then(|| {
            let reads = Arc::new(Semaphore::new(READS_MAX));
            Arc::new(Self { entries: entries.to_vec(), tree: tree.clone(), reads })
        })
    }

    /// Returns a request that is the app's. `open` is dropped with the body.
    pub(in crate::trigger::http) async fn serve(
        self: &Arc<Self>,
        request: BoxedRequest,
        open: TaskTrackerToken,
    ) -> Result<HttpResponse, BoxedRequest> {
        let (parts, body) = request.into_parts();
        let response = self.respond(&parts, open).await;
        response.ok_or_else(|| Box::new(http::Request::from_parts(parts, body)))
    }

    async fn respond(
        self: &Arc<Self>,
        request: &Parts,
        open: TaskTrackerToken,
    ) -> Option<HttpResponse> {
        let is_read = request.method == Method::GET || request.method == Method::HEAD;
        let path = format!("/{}", file_path(request.uri.path()).filter(|_| is_read)?);
        self.entries.iter().find(|it| rest_of(&path, it).is_some())?;
        let kind = mime_guess::from_path(&path).first_raw().unwrap_or("application/octet-stream");
        let found = self.clone().blocking(move |this| this.find(&path)).await.transpose()?;
        let response = found.and_then(|found| self.send(request, found, kind, open));
        Some(response.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read a static file of a task");
            plain(StatusCode::INTERNAL_SERVER_ERROR, "cannot read the file\n")
        }))
    }

    fn find(&self, path: &str) -> io::Result<Option<Found>> {
        for entry in &self.entries {
            let Some(rest) = rest_of(path, entry) else { continue };
            match self.tree.open_public(&entry.directory, rest) {
                Ok(file) => {
                    let (directory, rest) = (entry.directory.clone(), rest.to_owned());
                    return Ok(Some(Found {
                        directory,
                        rest,
                        size: file.size,
                        modified: file.modified,
                    }));
                }
                Err(error) if is_missing(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn send(
        self: &Arc<Self>,
        request: &Parts,
        found: Found,
        kind: &str,
        open: TaskTrackerToken,
    ) -> io::Result<HttpResponse> {
        // All files of all images have the same time, so only the task tells their versions apart.
        let [started, modified] = [self.tree.started(), found.modified]
            .map(|time| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos());
        let size = found.size;
        let tag = format!("\"{started:x}-{modified:x}-{size:x}\"");
        let mut head = Response::builder()
            .header(header::CACHE_CONTROL, "no-cache")
            .header(header::ETAG, &tag)
            .header(header::ACCEPT_RANGES, "bytes");
        let range = match select(request, &tag, size) {
            Selection::Whole => 0..size,
            Selection::Part(range) => {
                let stated = format!("bytes {}-{}/{size}", range.start, range.end - 1);
                head =
                    head.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, stated);
                range
            }
            Selection::Nothing(status) => {
                if status == StatusCode::RANGE_NOT_SATISFIABLE {
                    head = head.header(header::CONTENT_RANGE, format!("bytes */{size}"));
                }
                return head.status(status).body(WasiBody::default()).map_err(io::Error::other);
            }
        };
        let charset = if kind.starts_with("text/") { "; charset=utf-8" } else { "" };
        let head = head
            .header(header::CONTENT_TYPE, format!("{kind}{charset}"))
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header(header::CONTENT_LENGTH, range.end - range.start);
        let is_head = request.method == Method::HEAD;
        let body = if is_head { WasiBody::default() } else { self.body(found, range, open) };
        head.body(body).map_err(io::Error::other)
    }

    /// No file stays open while a slow client reads the body. It breaks off if the file changes.
    fn body(self: &Arc<Self>, found: Found, range: Range<u64>, open: TaskTrackerToken) -> WasiBody {
        let (this, found, end) = (self.clone(), Arc::new(found), range.end);
        let read = move |at: u64| {
            let (found, _open) = (found.clone(), &open);
            this.clone().blocking(move |this| {
                let file = this.tree.open_public(&found.directory, &found.rest)?;
                if (file.size, file.modified) != (found.size, found.modified) {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                Ok(Frame::data(Bytes::from(file.read(at, CHUNK_MAX.min(end - at) as usize)?)))
            })
        };
        let offsets = futures_util::stream::iter(range.step_by(CHUNK_MAX as usize));
        let body = StreamBody::new(futures_util::StreamExt::then(offsets, read));
        body.map_err(|_| Error::HttpResponseIncomplete).boxed_unsync()
    }

    async fn blocking<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.reads.clone().acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&self)
        });
        done.await.map_err(io::Error::other)?
    }
}

/// The path below the entry's prefix, by whole segments.
fn rest_of<'a>(path: &'a str, entry: &StaticFiles) -> Option<&'a str> {
    path.strip_prefix(&entry.prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use skep_storage::{DiskReserve, Space};
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::{FileData, PlanDir, PlanDirSource, PlanFile};

    #[tokio::test]
    async fn only_the_visible_files_of_a_mapped_directory_are_served() {
        let volume = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(volume.path().join(name), text).unwrap();
        fs::create_dir(volume.path().join("pub")).unwrap();
        for name in ["pub/a.css", "pub/index.html", "pub/.env", "pub/key", "own.db"] {
            write(name, name);
        }
        std::os::unix::fs::symlink("../own.db", volume.path().join("pub/link")).unwrap();
        let host = cap_std::fs::Dir::open_ambient_dir(volume.path(), cap_std::ambient_authority());
        let host = host.unwrap();
        let space = Space::new(&host, None, DiskReserve::Bytes(skep_api::Bytes(0))).unwrap();
        let source = PlanDirSource::HostDir(host, space);
        let dirs = vec![PlanDir { path: "/data".into(), source, read_only: false }];
        let data = FileData::Public(Arc::new(b"secret".to_vec()));
        let files = vec![PlanFile { path: "/data/pub/key".into(), mode: 0o444, data }];
        let tree = Arc::new(Tree::new(files, dirs, "/").unwrap());
        let entries = StaticFiles::parse_list("/s=/none,/s=/data/pub,/one=/data/pub/a.css");
        let mapped = Mapped::new(&entries.unwrap(), &tree).unwrap();
        let send = async |method: &str, path: &str, range: &str| {
            let request = http::Request::builder().method(method).uri(path).header("range", range);
            let (parts, ()) = request.body(()).unwrap().into_parts();
            let response = mapped.respond(&parts, TaskTracker::new().token()).await?;
            let body = response.into_body().collect().await.unwrap().to_bytes();
            Some(String::from_utf8(body.to_vec()).unwrap())
        };
        for (path, expected) in [
            ("/s/a.css", Some("pub/a.css")),
            ("/s/", Some("pub/index.html")),
            ("/one", Some("pub/a.css")),
            ("/s", None),
            ("/sa.css", None),
            ("/s/missing", None),
            ("/s/.env", None),
            ("/s/key", None),
            ("/s/link", None),
            ("/s/%2e%2e/own.db", None),
        ] {
            assert_eq!(send("GET", path, "").await.as_deref(), expected, "{path}");
        }
        assert_eq!(send("POST", "/s/a.css", "").await, None);
        write("pub/a.css", "changed");
        assert_eq!(send("GET", "/s/a.css", "bytes=1-3").await.unwrap(), "han");
    }
}
