//! Code shared by the samples' web pages: requests and responses as plain data, forms, an HTTP
//! client and the page layout.
//!
//! A `wasi:http` component gets an instance of its own for every request, so nothing here is kept in
//! memory from one to the next.

mod client;
mod form;
mod http;
mod page;

pub use client::get;
pub use http::{Answer, Origin, Request, serve};
pub use page::{Page, ago, escape, problem};

/// This task's name, if the stack sets it: `TASK: "{{.Task.Name}}"`.
pub fn task() -> String {
    std::env::var("TASK").unwrap_or_else(|_| "a task without a name".to_owned())
}
