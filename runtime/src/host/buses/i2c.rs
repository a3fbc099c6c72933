//! The draft `wasi:i2c`, and `skep:hal/i2c`, which creates its resources.

use std::time::Duration;

use wasmtime::Result;
use wasmtime::component::{ComponentType, Lower, Resource};

use super::protocol::I2cMessage::{self, Read, Write};
use super::protocol::{Code, Request};
use super::{Endpoint, Store, delay};
use crate::OutputStream;
use crate::host::Definitions;
use crate::host::define::{Blocking, Call, Convention, call, resource};
use crate::host::state::{HasState, State};

struct Bus {
    path: String,
    /// The draft's errors have no text, so the log explains the first refusal.
    has_logged: bool,
}

struct Delay;

#[derive(ComponentType, Lower)]
#[component(variant)]
#[allow(dead_code, reason = "the interface has cases that Linux does not report")]
enum ErrorCode {
    #[component(name = "bus")]
    Bus,
    #[component(name = "arbitration-loss")]
    ArbitrationLoss,
    #[component(name = "no-acknowledge")]
    NoAcknowledge(Source),
    #[component(name = "overrun")]
    Overrun,
    #[component(name = "other")]
    Other,
}

#[allow(dead_code, reason = "the interface has cases that Linux does not report")]
#[derive(Clone, Copy, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
enum Source {
    #[component(name = "address")]
    Address,
    #[component(name = "data")]
    Data,
    #[component(name = "unknown")]
    Unknown,
}

pub(super) fn define_open(to: &mut Definitions<'_>) -> Result<()> {
    to.func_wrap("open", |mut store: Store<'_>, (path,): (String,)| {
        let prefix = format!("{path}@0x");
        let devices = &store.state().task().grant.devices;
        if !devices.iter().any(|device| device.target.starts_with(&prefix)) {
            let path = skep_api::excerpt(&path);
            let fix = format!("add one to `devices`, such as {path}@0x48");
            return Ok((Err(format!("the service has no address on {path}; {fix}")),));
        }
        Ok((Ok(store.state_mut().table().push(Bus { path, has_logged: false })?),))
    })?;
    to.func_wrap("open-delay", |mut store: Store<'_>, (): ()| {
        Ok((store.state_mut().table().push(Delay)?,))
    })
}

pub(super) fn define_delay(to: &mut Definitions<'_>) -> Result<()> {
    resource::<Delay>(to, "delay")?;
    to.func_wrap_async("[method]delay.delay-ns", |_, (_, nanos): (Resource<Delay>, u32)| {
        delay(Duration::from_nanos(nanos.into()))
    })
}

pub(super) fn define(to: &mut Definitions<'_>) -> Result<()> {
    resource::<Bus>(to, "i2c")?;
    Blocking::define(to, "[method]i2c.transaction", |state, (bus, address, operations)| {
        transact(state, bus, address, operations, |reads| reads)
    })?;
    Blocking::define(to, "[method]i2c.read", |state, (bus, address, len)| {
        transact(state, bus, address, vec![Read(len)], |reads| reads.concat())
    })?;
    Blocking::define(to, "[method]i2c.write", |state, (bus, address, data)| {
        transact(state, bus, address, vec![Write(data)], drop)
    })?;
    Blocking::define(to, "[method]i2c.write-read", |state, (bus, address, data, len)| {
        transact(state, bus, address, vec![Write(data), Read(len)], |reads| reads.concat())
    })
}

fn transact<T: 'static>(
    state: &mut State,
    bus: Resource<Bus>,
    address: u16,
    operations: Vec<I2cMessage>,
    pick: fn(Vec<Vec<u8>>) -> T,
) -> Call<Result<T, ErrorCode>> {
    let task = state.task().clone();
    let bus = state.table().get_mut(&bus)?;
    let reads = operations.iter().filter(|it| matches!(it, Read(_)));
    let lengths = Vec::from_iter(reads.map(|it| it.bytes() as usize));
    let request = Request::I2c(merge(operations));
    let name = format!("{}@{address:#04x}", bus.path);
    let endpoint = request.check_size().and_then(|()| Endpoint::find(&task, &name));
    if let Err(error) = &endpoint
        && !std::mem::replace(&mut bus.has_logged, true)
    {
        task.output.line(OutputStream::Stderr, error.message.as_bytes());
    }
    call(async move {
        match async { endpoint?.ask(request).await }.await {
            Ok(response) => {
                let mut bytes = response.data.into_iter().flatten();
                Ok(pick(lengths.iter().map(|len| bytes.by_ref().take(*len).collect()).collect()))
            }
            Err(error) => Err(match error.code {
                Code::NoAcknowledge => ErrorCode::NoAcknowledge(Source::Unknown),
                Code::Io | Code::Timeout => ErrorCode::Bus,
                _ => ErrorCode::Other,
            }),
        }
    })
}

/// In `embedded-hal`, adjacent operations in one direction have no repeated start between them.
fn merge(operations: Vec<I2cMessage>) -> Vec<I2cMessage> {
    let mut messages: Vec<I2cMessage> = Vec::new();
    for operation in operations {
        match (messages.last_mut(), operation) {
            (Some(Read(len)), Read(more)) => *len = len.saturating_add(more),
            (Some(Write(data)), Write(more)) => data.extend(more),
            (_, operation) => messages.push(operation),
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_operations_in_one_direction_are_one_message() {
        let operations = vec![Write(vec![1]), Write(vec![2]), Read(1), Read(2), Write(vec![3])];
        assert_eq!(merge(operations), [Write(vec![1, 2]), Read(3), Write(vec![3])]);
    }
}
