//! `wasi:tls`. Wasmtime implements its streams, and this module the handshake.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use skep_runtime_base::Charge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi_tls::p2::LinkOptions;
use wasmtime_wasi_tls::p2::bindings::types::HostClientHandshake;
use wasmtime_wasi_tls::{
    Error, TlsProvider, TlsStream, TlsTransport, WasiTlsCtx, WasiTlsCtxBuilder, WasiTlsView,
};

use super::session::SESSION_BYTES;
use super::settings::{NAME_BYTES_MAX, Prepared, Settings, Surroundings};
use crate::host::state::{HasState, StoreData};
use crate::host::task::Task;

/// The unsent ciphertext of rustls, and one write and one read of wasmtime's, of 64 KiB each.
const STREAM_BYTES: usize = 192 << 10;

pub(crate) fn add_to_linker(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    #[cfg(feature = "wasi-0-3")]
    wasmtime_wasi_tls::p3::add_to_linker(linker)?;
    wasmtime_wasi_tls::p2::add_to_linker(linker, LinkOptions::default().tls(true))?;
    // Wasmtime would keep a name of any length, uncharged, until the handshake begins.
    linker.allow_shadowing(true).instance("wasi:tls/types@0.2.0-draft")?.func_wrap(
        "[constructor]client-handshake",
        |mut store, (name, input, output): (String, Resource<_>, Resource<_>)| {
            // One byte too many is enough for the handshake to refuse it.
            let name = name[..name.ceil_char_boundary(NAME_BYTES_MAX + 1)].to_owned();
            Ok((HostClientHandshake::new(&mut store.state_mut().tls(), name, input, output)?,))
        },
    )?;
    linker.allow_shadowing(false);
    Ok(())
}

/// The state of `wasi:tls` for one instance.
pub(crate) fn context(task: &Task) -> WasiTlsCtx {
    WasiTlsCtxBuilder::new().provider(Box::new(Surroundings::of(task))).build()
}

impl TlsProvider for Surroundings {
    fn connect(
        &self,
        server_name: String,
        transport: Box<dyn TlsTransport>,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn TlsStream>, Error>> + Send>> {
        let task = self.clone();
        Box::pin(async move {
            let prepared =
                Settings::standard(server_name).prepare(&task, SESSION_BYTES + STREAM_BYTES);
            let Prepared { config, name, verifier, charge } =
                prepared.await.map_err(|failure| Error::msg(failure.message))?;
            match TlsConnector::from(config).connect(name, transport).await {
                Ok(stream) => Ok(Box::new(Charged { stream, _charge: charge }) as _),
                Err(error) => match verifier.explain_io(&error) {
                    Some(failure) => Err(Error::msg(failure.message)),
                    None => Err(error.into()),
                },
            }
        })
    }
}

struct Charged {
    stream: tokio_rustls::client::TlsStream<Box<dyn TlsTransport>>,
    _charge: Charge,
}

impl TlsStream for Charged {}

impl AsyncRead for Charged {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Charged {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
