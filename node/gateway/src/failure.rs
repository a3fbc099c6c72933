//! Errors as Docker's API gives them: a status and `{"message": ...}` (semantics part 13.1).

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use skep_wire::WireError;
use tonic::Status;

use crate::json::Json;

/// The longest message, in characters: names in it may be as long as a request.
const MESSAGE_MAX: usize = 1024;

/// An error response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    status: StatusCode,
    message: String,
    hint: Option<String>,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), hint: None }
    }

    /// The request is invalid.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// The message for the user.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// The same with another status.
    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// The same for a failure whose fix the users of Docker's client need.
    pub(crate) fn with_hint_in_message(mut self) -> Self {
        self.message.extend(self.hint.take().map(|hint| format!("; {hint}")));
        self
    }

    /// The same if the fix is a command for a volume, which Docker's client does not have.
    pub(crate) fn with_data_hint(self) -> Self {
        let is_for_volume = self.hint.as_ref().is_some_and(|it| it.contains("`skep volume "));
        if is_for_volume { self.with_hint_in_message() } else { self }
    }

    /// No task has this name.
    pub(crate) fn no_container(name: &str) -> Self {
        let name: String = name.chars().take(128).collect();
        Self::new(StatusCode::NOT_FOUND, format!("No such container: {name}"))
    }

    /// Whether the object does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    /// A path outside Docker's API.
    pub(crate) fn no_page() -> Self {
        Self::new(StatusCode::NOT_FOUND, "page not found")
    }
}

impl From<skep_api::Error> for Failure {
    fn from(error: skep_api::Error) -> Self {
        let status = StatusCode::from_u16(error.kind.http_status());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let is_danger = error.code == Some(skep_api::ErrorCode::Danger);
        let failure = Self { status, message: error.message, hint: error.hint };
        if is_danger { failure.with_hint_in_message() } else { failure }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        skep_wire::from_status(&status).into()
    }
}

/// A malformed response from the node is not the caller's fault.
impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }
}

/// Docker's clients read only `message`; `hint` is an extension.
#[derive(Serialize)]
struct Body {
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Self { status, message, hint } = self;
        (status, Json(Body { message: bounded(message), hint: hint.map(bounded) })).into_response()
    }
}

fn bounded(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(MESSAGE_MAX) {
        text.truncate(end);
        text.push('…');
    }
    text
}
