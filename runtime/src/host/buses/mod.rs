//! I2C, GPIO and SPI: `skep:bus` of `wit/bus/`, and the drafts `wasi:i2c` and `wasi:gpio`.
//!
//! Each call is a connection to the device's address on the task's network, as for a serial port.
//! The daemon checks it and has the descriptors, so nothing here needs to be trusted.

mod gpio;
mod i2c;
pub mod protocol;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use skep_api::bus::Unit;
use skep_api::{Device, excerpt};
use wasmtime::component::{ComponentType, Lower};
use wasmtime::{Result, StoreContextMut};

use self::protocol::{BusResult, Code, Request, Response};
use super::define::{Blocking, Call, Convention, call};
use super::state::{HasState, State, StoreData};
use super::task::Task;
use super::{Definitions, Interface};
use crate::Network;

pub(super) const INTERFACES: &[Interface] = &[
    ("skep:bus/devices@0.1.0", define),
    ("skep:hal/i2c@0.1.0", i2c::define_open),
    ("skep:hal/gpio@0.1.0", gpio::define_open),
    ("wasi:i2c/i2c@0.2.0-draft", i2c::define),
    ("wasi:i2c/delay@0.2.0-draft", i2c::define_delay),
    ("wasi:gpio/general@0.2.0", |_| Ok(())),
    ("wasi:gpio/digital@0.2.0", gpio::define),
    ("wasi:gpio/delay@0.2.0", gpio::define_delay),
];

type Store<'a> = StoreContextMut<'a, StoreData>;

#[derive(Clone, Copy, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
enum Kind {
    #[component(name = "i2c")]
    I2c,
    #[component(name = "gpio")]
    Gpio,
    #[component(name = "spi")]
    Spi,
}

/// Where the daemon serves one of the task's devices.
#[derive(Clone)]
struct Endpoint {
    network: Arc<dyn Network>,
    address: SocketAddr,
}

impl Endpoint {
    fn find(task: &Task, name: &str) -> BusResult<Self> {
        let devices = &task.grant.devices;
        let Some(index) = devices.iter().position(|it| it.target == name && it.unit().is_some())
        else {
            let name = excerpt(name);
            return Err(
                Code::Denied.with(format!("the service has no device {name}; add it to `devices`"))
            );
        };
        // Like a port's file, a device is no outbound host of a Spin component.
        let network = task.scope.as_ref().map_or(&task.network, |scope| &scope.egress.network);
        Ok(Self { network: network.clone(), address: SocketAddr::new(Device::address(index), 1) })
    }

    async fn ask(&self, request: Request) -> BusResult<Response> {
        request.check_size()?;
        let lost = |error: String| Code::Io.with(format!("cannot reach the device: {error}"));
        let connected = self.network.connect(self.address).await;
        let mut pipe = connected.map_err(|error| lost(error.to_string()))?.pipe;
        protocol::send(&mut pipe, request).await.map_err(|error| lost(error.to_string()))?;
        protocol::receive(&mut pipe).await.map_err(|error| lost(error.to_string()))?
    }
}

fn ask<T: 'static>(
    state: &State,
    name: String,
    request: Request,
    pick: fn(Response) -> T,
) -> Call<BusResult<T>> {
    let endpoint = Endpoint::find(state.task(), &name);
    call(async move { endpoint?.ask(request).await.map(pick) })
}

fn define(to: &mut Definitions<'_>) -> Result<()> {
    to.func_wrap("granted", |store: Store<'_>, (): ()| {
        let devices = store.state().task().grant.devices.iter().filter_map(|device| {
            let kind = match device.unit()? {
                Unit::I2c(_) => Kind::I2c,
                Unit::Gpio(_) => Kind::Gpio,
                Unit::Spi => Kind::Spi,
            };
            Some((device.target.clone(), kind))
        });
        Ok((Vec::from_iter(devices),))
    })?;
    Blocking::define(to, "describe", |state, (name,)| {
        ask(state, name, Request::Describe, |it| it.description)
    })?;
    Blocking::define(to, "i2c-transfer", |state, (name, messages)| {
        ask(state, name, Request::I2c(messages), |it| it.data)
    })?;
    Blocking::define(to, "smbus", |state, (name, request)| {
        ask(state, name, Request::Smbus(request), |it| it.data.concat())
    })?;
    Blocking::define(to, "spi-configure", |state, (name, settings)| {
        ask(state, name, Request::SpiConfigure(settings), |it| it.spi)
    })?;
    Blocking::define(to, "spi-transfer", |state, (name, segments)| {
        ask(state, name, Request::Spi(segments), |it| it.data)
    })?;
    Blocking::define(to, "line-configure", |state, (name, settings)| {
        ask(state, name, Request::LineConfigure(settings), drop)
    })?;
    Blocking::define(to, "line-get", |state, (name,)| {
        ask(state, name, Request::LineGet, |it| it.is_high)
    })?;
    Blocking::define(to, "line-set", |state, (name, is_high)| {
        ask(state, name, Request::LineSet(is_high), drop)
    })?;
    Blocking::define(to, "line-pulse", |state, (name, high, low)| {
        ask(state, name, Request::LinePulse(high, low), drop)
    })?;
    Blocking::define(to, "line-edges", |state, (name, after)| {
        ask(state, name, Request::LineEdges(after), |it| it.edges)
    })
}

fn delay(time: Duration) -> Box<dyn Future<Output = Result<()>> + Send> {
    Box::new(async move {
        tokio::time::sleep(time).await;
        Ok(())
    })
}
