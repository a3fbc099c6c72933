//! Request routing. Forms get a redirect to the page, and API clients get JSON.

use pages::{Answer, Origin, Request, task};
use todo_items::{Item, ItemId, State, Title};

use crate::page;
use crate::storage::{Change, Storage, StorageError};

/// The path of the JSON API.
const API: &str = "/api/items";

/// Handles a request.
pub(crate) fn answer(request: &Request) -> Answer {
    if request.method != "GET" && request.origin == Origin::Foreign {
        return Answer::text(403, "cross-site requests may not change the list");
    }
    match (request.method.as_str(), request.path.as_str()) {
        ("GET", "/") => show(),
        ("GET", API) => api_list(),
        ("POST", API) => api_result(api_add(&request.body)),
        ("POST", "/add" | "/tick" | "/delete") => form(request),
        ("PATCH" | "DELETE", path) if path.starts_with(API) => api_result(api_change(request)),
        (_, "/" | API | "/add" | "/tick" | "/delete") => {
            Answer::text(405, &format!("{} does not allow {}", request.path, request.method))
        }
        _ => Answer::text(404, "not found; the list is at /"),
    }
}

fn show() -> Answer {
    let found = Storage::open().and_then(|mut storage| Ok((storage.items()?, storage.name())));
    match found {
        Ok((items, storage)) => Answer::html(
            200,
            page::list(&items, &page::Footer { task: &task(), storage: &storage }),
        ),
        Err(error) => problem(error.status(), &error.to_string()),
    }
}

fn problem(status: u16, why: &str) -> Answer {
    Answer::html(status, pages::problem(page::TITLE, why, &task()))
}

fn form(request: &Request) -> Answer {
    let change = match form_change(request) {
        Ok(change) => change,
        Err(why) => return problem(400, &why),
    };
    match Storage::open().and_then(|mut storage| storage.change(change)) {
        // Deleted twice, or ticked after it was deleted elsewhere: the page shows the current list.
        Ok(_) | Err(StorageError::Missing(_)) => Answer::see("/"),
        Err(error) => problem(error.status(), &error.to_string()),
    }
}

fn form_change(request: &Request) -> Result<Change, String> {
    let id = || -> Result<ItemId, String> {
        request.field("id")?.parse().map_err(|_| "the form's `id` is not a number".to_owned())
    };
    match request.path.as_str() {
        "/add" => {
            Title::new(&request.field("title")?).map(Change::Add).map_err(|error| error.to_string())
        }
        "/tick" => {
            let state =
                State::from_word(&request.field("state")?).ok_or("`state` is `open` or `done`")?;
            Ok(Change::Tick(id()?, state))
        }
        _ => Ok(Change::Delete(id()?)),
    }
}

fn api_list() -> Answer {
    let found = Storage::open().and_then(|mut storage| Ok((storage.items()?, storage.name())));
    api_result(found.map_err(Refused::from).map(|(items, storage)| {
        let items: Vec<_> = items.iter().map(json).collect();
        Answer::json(
            200,
            &serde_json::json!({ "task": task(), "storage": storage, "items": items }),
        )
    }))
}

fn api_add(body: &[u8]) -> Result<Answer, Refused> {
    #[derive(serde::Deserialize)]
    struct New {
        title: String,
    }
    let new: New = serde_json::from_slice(body).map_err(Refused::bad)?;
    let title = Title::new(&new.title).map_err(Refused::bad)?;
    let text = title.as_str().to_owned();
    let id = Storage::open()?.change(Change::Add(title))?;
    let id = id.map(|id| id.0);
    Ok(Answer::json(201, &serde_json::json!({ "id": id, "title": text, "done": false })))
}

fn api_change(request: &Request) -> Result<Answer, Refused> {
    #[derive(serde::Deserialize)]
    struct Tick {
        done: bool,
    }
    let id = request.path.strip_prefix(API).and_then(|rest| rest.strip_prefix('/'));
    let id: ItemId = id
        .unwrap_or_default()
        .parse()
        .map_err(|_| Refused { status: 404, why: format!("no item at `{}`", request.path) })?;
    let change = if request.method == "DELETE" {
        Change::Delete(id)
    } else {
        let tick: Tick = serde_json::from_slice(&request.body).map_err(Refused::bad)?;
        Change::Tick(id, if tick.done { State::Done } else { State::Open })
    };
    Storage::open()?.change(change)?;
    Ok(Answer::empty(204))
}

/// The error response for API clients.
struct Refused {
    status: u16,
    why: String,
}

impl Refused {
    fn bad(why: impl ToString) -> Self {
        Self { status: 400, why: why.to_string() }
    }
}

impl From<StorageError> for Refused {
    fn from(error: StorageError) -> Self {
        Self { status: error.status(), why: error.to_string() }
    }
}

fn api_result(result: Result<Answer, Refused>) -> Answer {
    result.unwrap_or_else(|refused| {
        Answer::json(refused.status, &serde_json::json!({ "error": refused.why, "task": task() }))
    })
}

fn json(item: &Item) -> serde_json::Value {
    serde_json::json!({
        "id": item.id.0,
        "title": item.title.as_str(),
        "done": item.state == State::Done,
        "added": item.added_secs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(method: &str, path: &str, body: &str, origin: Origin) -> u16 {
        let (method, path, body) = (method.to_owned(), path.to_owned(), body.as_bytes().to_vec());
        answer(&Request { method, path, body, origin }).status
    }

    #[test]
    fn invalid_requests_are_refused_before_any_item_is_touched() {
        assert_eq!(status("POST", "/add", "title=x", Origin::Foreign), 403);
        assert_eq!(status("POST", "/add", "title=+", Origin::Own), 400);
        assert_eq!(status("POST", "/tick", "id=1&state=maybe", Origin::Own), 400);
        assert_eq!(status("POST", "/api/items", "{}", Origin::Own), 400);
        assert_eq!(status("DELETE", "/api/items/x", "", Origin::Own), 404);
        assert_eq!(status("PUT", "/", "", Origin::Own), 405);
        assert_eq!(status("GET", "/nothing", "", Origin::Own), 404);
    }
}
