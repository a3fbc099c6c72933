//! Tests that start a real daemon. They share one binary, so they link once and run in parallel.

mod access;
mod crash;
mod dashboards;
mod density;
mod docker;
mod errors;
mod foreground;
mod host_access;
mod ingress;
mod metrics;
mod otlp;
mod page;
mod pages;
mod registry;
mod running;
mod samples;
mod sdk;
mod secrets;
mod sockets;
mod stack;
mod templates;
mod todo;
mod transcripts;
