//! `wasi:sockets` of WASI 0.3 on our sockets.

mod tcp;
mod udp;

use std::io;

use wasmtime::component::Accessor;
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode as Code;
use wasmtime_wasi::p3::bindings::sockets::ip_name_lookup;
use wasmtime_wasi::p3::bindings::sockets::types::{self, ErrorCode, IpAddress, IpAddressFamily};
use wasmtime_wasi::p3::sockets::SocketError;

use super::lookup::Query;
use super::tcp::Family;
use super::{HasSockets, SocketsView};
use crate::NetworkError;

impl types::Host for SocketsView<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<ErrorCode> {
        error.downcast()
    }
}

impl ip_name_lookup::Host for SocketsView<'_> {}

impl<U> ip_name_lookup::HostWithStore<U> for HasSockets {
    async fn resolve_addresses(
        store: &Accessor<U, Self>,
        name: String,
    ) -> wasmtime::Result<Result<Vec<IpAddress>, ip_name_lookup::ErrorCode>> {
        let network = store.with(|mut store| store.get().task.network.clone());
        let found = match Query::new(name) {
            Some(Query::Address(ip)) => Ok(vec![ip]),
            Some(Query::Name(name)) => network.resolve(&name).await,
            None => return Ok(Err(ip_name_lookup::ErrorCode::InvalidArgument)),
        };
        Ok(found.map(|ips| ips.into_iter().map(IpAddress::from).collect()).map_err(unresolved))
    }
}

fn unresolved(error: NetworkError) -> ip_name_lookup::ErrorCode {
    match error {
        NetworkError::NameUnknown => ip_name_lookup::ErrorCode::NameUnresolvable,
        NetworkError::AccessDenied => ip_name_lookup::ErrorCode::AccessDenied,
        _ => ip_name_lookup::ErrorCode::TemporaryResolverFailure,
    }
}

impl From<IpAddressFamily> for Family {
    fn from(family: IpAddressFamily) -> Self {
        match family {
            IpAddressFamily::Ipv4 => Self::V4,
            IpAddressFamily::Ipv6 => Self::V6,
        }
    }
}

impl From<Family> for IpAddressFamily {
    fn from(family: Family) -> Self {
        match family {
            Family::V4 => Self::Ipv4,
            Family::V6 => Self::Ipv6,
        }
    }
}

impl crate::host::p3::Code for ErrorCode {
    fn of(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::ConnectionBroken,
            _ => error.into(),
        }
    }
}

/// Converts an error code of WASI 0.2 to 0.3.
fn code(code: Code) -> ErrorCode {
    match code {
        Code::AccessDenied => ErrorCode::AccessDenied,
        Code::NotSupported => ErrorCode::NotSupported,
        Code::InvalidArgument => ErrorCode::InvalidArgument,
        Code::OutOfMemory => ErrorCode::OutOfMemory,
        Code::Timeout => ErrorCode::Timeout,
        Code::InvalidState | Code::ConcurrencyConflict | Code::NotInProgress => {
            ErrorCode::InvalidState
        }
        Code::AddressNotBindable => ErrorCode::AddressNotBindable,
        Code::AddressInUse => ErrorCode::AddressInUse,
        Code::RemoteUnreachable => ErrorCode::RemoteUnreachable,
        Code::ConnectionRefused => ErrorCode::ConnectionRefused,
        Code::ConnectionReset => ErrorCode::ConnectionReset,
        Code::ConnectionAborted => ErrorCode::ConnectionAborted,
        Code::DatagramTooLarge => ErrorCode::DatagramTooLarge,
        Code::NewSocketLimit => {
            ErrorCode::Other(Some("the task has reached its socket limit".to_owned()))
        }
        Code::Unknown
        | Code::WouldBlock
        | Code::NameUnresolvable
        | Code::TemporaryResolverFailure
        | Code::PermanentResolverFailure => ErrorCode::Other(None),
    }
}

/// Defines the getters and setters of options that guests only set and read back.
macro_rules! options {
    ($handle:ty, $get:ident: $($getter:ident $setter:ident $type:ty = $($field:ident).+;)*) => {
        $(
            fn $getter(&mut self, this: Resource<$handle>) -> SocketResult<$type> {
                Ok(self.$get(&this)?.$($field).+)
            }

            fn $setter(&mut self, this: Resource<$handle>, value: $type) -> SocketResult<()> {
                self.$get(&this)?.$($field).+ = positive(value).map_err(code)?;
                Ok(())
            }
        )*
    };
}
use options;
