//! The control service as each caller may use it.
//!
//! Each call gets its own service, whose view and writes are limited to the caller's rights, so no
//! handler can forget the check.
//!
//! After the role check, `View::of_stack` limits what a stack-scoped caller sees, and `admit_owner`
//! checks its changes. The audit entry is part of the same Raft entry.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_api::{Author, Caller, Remote, Result, Role};
use skep_manager_core::View;
use skep_wire::pb::control_server::ControlServer;
use skep_wire::{MESSAGE_BYTES_MAX, to_status};
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::{Control, Inner};
use crate::access;
use crate::forward::{Accepted, passed_on_by};

/// See the module.
#[derive(Clone)]
pub(crate) struct Called(pub(crate) Control);

impl Control {
    /// The service for this call's authenticated caller.
    fn called_by(&self, request: &http::Request<Body>) -> Result<Self> {
        let call = request.uri().path().rsplit('/').next().unwrap_or_default();
        self.for_caller(request.extensions(), call)
    }

    /// Like [`Self::for_caller`], once this manager sees every acknowledged write.
    pub(super) async fn current_for_caller(
        &self,
        extensions: &http::Extensions,
        call: &str,
    ) -> std::result::Result<Self, tonic::Status> {
        self.0.group.read().await.map_err(|error| to_status(&error.into()))?;
        self.for_caller(extensions, call).map_err(|error| to_status(&error))
    }

    /// The service with the rights of the caller in `extensions`. The audit log records `call`.
    pub(super) fn for_caller(&self, extensions: &http::Extensions, call: &str) -> Result<Self> {
        let reader = self.0.group.reader();
        let (view, caller) = (reader.view(), extensions.get());
        let now = reader.expiry_time();
        let stack = match caller.and_then(|it| access::in_grace_period(&view, now, *it, call)) {
            Some(credential) => credential.stack.clone(),
            None => access::stack_of(&view, now, caller)?,
        };
        let node = passed_on_by(extensions).unwrap_or(self.0.node);
        let node = view.node(node).map_or("", |node| &node.description.hostname);
        let by = Author {
            name: access::name_of(&view, caller),
            from: match extensions.get() {
                Some(Remote(from)) => format!("{from} at {node}"),
                None => node.to_owned(),
            },
            call: call.to_owned(),
        };
        let (provisioner, caller) =
            (access::provisioner_of(&view, caller).cloned(), caller.copied());
        let accepted = extensions.get().map(|Accepted(keys)| keys.clone()).unwrap_or_default();
        Ok(Self(Arc::new(Inner {
            stack,
            provisioner,
            by,
            caller,
            accepted,
            ..Inner::clone(&self.0)
        })))
    }

    pub(crate) fn server(self) -> ControlServer<Self> {
        ControlServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

impl Inner {
    /// The caller's role. The swarm's own writes have every right.
    pub(super) fn role(&self, view: &View) -> Result<Role> {
        let Some(user @ Caller::User(_)) = self.caller else { return Ok(Role::Admin) };
        Ok(access::rights_of(view, self.group.reader().expiry_time(), user)?.0)
    }
}

impl NamedService for Called {
    const NAME: &'static str = <ControlServer<Control> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for Called {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, std::result::Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::result::Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match self.0.called_by(&request) {
            Ok(control) => control.server().call(request).boxed(),
            Err(error) => std::future::ready(Ok(to_status(&error).into_http())).boxed(),
        }
    }
}
