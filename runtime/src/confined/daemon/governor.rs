//! The thread that starts, measures, pauses and reaps confined processes.
//!
//! It uses the kernel's counters and signals, so it needs neither cgroups nor the cooperation of a
//! process. Only this thread reaps, so it never signals a reused process ID.
//!
//! `SIGSTOP` and `SIGCONT` enforce the CPU quota.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use skep_api::Bytes;
use skep_runtime_base::Charge;
use tokio::sync::oneshot;
use tokio_util::sync::DropGuard;

use super::process::Process;
use super::quota::{CpuAccount, Held, available_memory, fair_share};
use super::stderr::Stderr;
use super::tenant::Tenant;
use crate::confined::protocol::{ToChild, VERB};
use crate::limits::outcome::spaced;
use crate::{Outcome, Runtime};

/// How often processes are measured while a tenant is busy, and otherwise.
const BUSY_PERIOD: Duration = Duration::from_millis(20);
const QUIET_PERIOD: Duration = Duration::from_millis(100);
/// A process is busy if it ran for more than this part of the time in which it could.
const BUSY_DIVISOR: u32 = 50;
/// The memory of a process that does not count against the quota: the runtime itself.
const PROCESS_ALLOWANCE_BYTES: u64 = 8 << 20;
/// How far a tenant may exceed its memory quota before a process is killed. Guests are refused
/// memory earlier; this covers buffers and SQL.
const OVERDRAFT_BYTES_MAX: u64 = 64 << 20;

pub(super) enum Order {
    /// Starts a process on this socket, and drops the guard once it has exited.
    Launch(Arc<Tenant>, Arc<Process>, OwnedFd, DropGuard),
    Shutdown(oneshot::Sender<()>),
}

/// The processes of one tenant.
struct Group {
    tenant: Arc<Tenant>,
    members: Vec<Member>,
    account: CpuAccount,
}

struct Member {
    process: Arc<Process>,
    child: Child,
    stderr: Stderr,
    cpu: Duration,
    is_paused: bool,
    is_busy: bool,
    anonymous_bytes: u64,
    /// The memory quota and its available part, as last sent.
    announced: (u64, u64),
    /// Its reservation and its charge in the node's memory ledger.
    charge: Option<(u64, Charge)>,
    _reaped: DropGuard,
}

pub(super) fn start(runtime: Runtime) -> io::Result<mpsc::Sender<Order>> {
    let (sender, orders) = mpsc::channel();
    std::thread::Builder::new()
        .name("skep-tenants".into())
        .spawn(move || run(&runtime, &orders))?;
    Ok(sender)
}

fn run(runtime: &Runtime, orders: &mpsc::Receiver<Order>) {
    let (mut groups, mut measured, mut period) = (Vec::new(), Instant::now(), BUSY_PERIOD);
    let _done = loop {
        let wait = period.saturating_sub(measured.elapsed());
        match orders.recv_timeout(if groups.is_empty() { Duration::MAX } else { wait }) {
            Ok(Order::Launch(tenant, process, socket, reaped)) => {
                launch(&mut groups, tenant, process, socket, reaped)
            }
            Ok(Order::Shutdown(done)) => break Some(done),
            Err(RecvTimeoutError::Disconnected) => break None,
            Err(RecvTimeoutError::Timeout) => {}
        }
        if measured.elapsed() >= period {
            let elapsed = std::mem::replace(&mut measured, Instant::now()).elapsed();
            period = govern(runtime, &mut groups, elapsed);
        }
    };
    for mut member in groups.into_iter().flat_map(|group| group.members) {
        member.process.end(Outcome::Killed);
        let _ = member.child.kill().and_then(|()| member.child.wait());
    }
}

fn launch(
    groups: &mut Vec<Group>,
    tenant: Arc<Tenant>,
    process: Arc<Process>,
    socket: OwnedFd,
    reaped: DropGuard,
) {
    let mut command = Command::new("/proc/self/exe");
    // The name is only for `ps`.
    command.arg0("skep").args([VERB, &tenant.grant().name]).env_clear().process_group(0);
    let mut child = match command.stdin(socket).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()
    {
        Ok(child) => child,
        Err(error) => return process.end(Outcome::Failed(super::cannot_start(error).message)),
    };
    process.id.get_or_init(|| child.id());
    let (cpu, is_paused, is_busy, anonymous_bytes, announced, charge) = Default::default();
    let stderr = Stderr::of(&mut child);
    let member = Member {
        process,
        child,
        stderr,
        cpu,
        is_paused,
        is_busy,
        anonymous_bytes,
        announced,
        charge,
        _reaped: reaped,
    };
    match groups.iter_mut().find(|group| Arc::ptr_eq(&group.tenant, &tenant)) {
        Some(group) => group.members.push(member),
        None => {
            groups.push(Group { tenant, members: vec![member], account: CpuAccount::default() })
        }
    }
}

/// Applies all quotas, and returns when to do so again.
fn govern(runtime: &Runtime, groups: &mut Vec<Group>, elapsed: Duration) -> Duration {
    let (cores, mut period) = (runtime.config().threads, QUIET_PERIOD);
    let demands = groups.iter().map(|group| group.account.demand(group.tenant.cpu_quota(cores)));
    let share = fair_share(cores as f64, demands.collect());
    groups.retain_mut(|group| {
        let used: Duration = group.members.iter_mut().map(|member| member.measure(elapsed)).sum();
        let quota = group.tenant.cpu_quota(cores);
        let is_paused =
            group.account.charge(used.as_secs_f64(), elapsed.as_secs_f64(), quota, share);
        group.pause(is_paused, quota);
        let any_waits = is_paused || group.members.iter().any(|member| member.is_paused);
        if any_waits || group.account.demand(quota) >= quota.min(share) {
            period = BUSY_PERIOD;
        }
        group.limit_memory(runtime);
        group.reap();
        let mut load = group.tenant.load.lock();
        load.cpu += used;
        load.throttled += if is_paused { elapsed } else { Duration::ZERO };
        for (received, sent) in group.members.iter().map(|it| it.process.channel.take_traffic()) {
            load.received_bytes += received;
            load.sent_bytes += sent;
        }
        load.processes = group.members.len();
        load.memory = Bytes(group.members.iter().map(Member::memory).sum());
        is_paused || !group.members.is_empty()
    });
    period
}

impl Group {
    /// Pauses all processes, or else the busy ones whose turn it is not.
    fn pause(&mut self, all: bool, quota: f64) {
        if all {
            return self.members.iter_mut().for_each(|member| member.set_paused(true));
        }
        let busy = self.members.iter().filter(|member| member.is_busy).count();
        let mut waits = self.account.take_turns(busy, quota).into_iter();
        for member in &mut self.members {
            member.set_paused(member.is_busy && waits.next() == Some(true));
        }
    }

    fn limit_memory(&mut self, runtime: &Runtime) {
        let quota = self.tenant.memory_quota();
        let live = self.members.iter_mut().filter(|member| member.process.outcome.get().is_none());
        let counted = |member: &Member| member.memory().saturating_sub(PROCESS_ALLOWANCE_BYTES);
        let held =
            |member: &Member| Held { is_idle: member.process.is_idle(), bytes: counted(member) };
        let (all, mut live): (Vec<_>, Vec<_>) = live.map(|member| (held(member), member)).unzip();
        let total: u64 = all.iter().map(|held| held.bytes).sum();
        if total.saturating_sub(quota) > OVERDRAFT_BYTES_MAX
            && let Some((_, largest)) = all.iter().zip(&live).max_by_key(|(held, _)| **held)
        {
            let (total, quota) = (spaced(Bytes(total)), spaced(Bytes(quota)));
            let reason = format!("the tenant used {total} of its memory quota of {quota}");
            return largest.process.kill(reason);
        }
        for (available, member) in available_memory(quota, &all).zip(&mut live) {
            if std::mem::replace(&mut member.announced, (quota, available)) != (quota, available) {
                member.process.channel.open(&ToChild::Memory { quota, available });
            }
            member.charge_node(runtime);
        }
    }

    fn reap(&mut self) {
        self.tenant.processes.lock().retain(|_, process| {
            if process.is_unused() {
                process.end(Outcome::Stopped);
            }
            process.outcome.get().is_none()
        });
        self.members.retain_mut(|Member { process, child, stderr, .. }| {
            let tenant = || self.tenant.grant().name.clone();
            if let Some(text) = stderr.read_if_due() {
                tracing::warn!(tenant = tenant(), stderr = ?text, "a tenant's process reported an error");
            }
            let Some(outcome) = process.outcome.get() else { return true };
            let Some(status) = child.kill().and_then(|()| child.try_wait()).transpose() else {
                return true;
            };
            let stderr = stderr.read();
            if let (false, Ok(status)) = (outcome.is_success() && stderr.is_empty(), status) {
                tracing::warn!(tenant = tenant(), %status, %outcome, ?stderr, "a tenant's process exited");
            }
            false
        });
    }
}

impl Member {
    /// Returns the CPU time since the last call.
    fn measure(&mut self, elapsed: Duration) -> Duration {
        let used = cpu_time(&self.child).unwrap_or_default().saturating_sub(self.cpu);
        if !self.is_paused {
            self.is_busy = used > elapsed / BUSY_DIVISOR;
        }
        if !used.is_zero() {
            self.cpu += used;
            self.anonymous_bytes = anonymous_bytes(&self.child).unwrap_or(self.anonymous_bytes);
        }
        used
    }

    fn memory(&self) -> u64 {
        self.anonymous_bytes + self.process.channel.buffered_bytes() as u64
    }

    fn set_paused(&mut self, is_paused: bool) {
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        if is_paused != self.is_paused && kill_process(Pid::from_child(&self.child), signal).is_ok()
        {
            self.is_paused = is_paused;
        }
    }

    /// The process competes for the node's memory like one task with all its tasks' reservations.
    fn charge_node(&mut self, runtime: &Runtime) {
        let (reserved, memory) = (self.process.reserved_bytes(), self.memory());
        let (process, (_, limit)) = (self.process.clone(), runtime.engines().guest_memory());
        let evict = move || process.end(Outcome::OutOfGuestMemory { limit });
        let charged = match self.charge.take().filter(|(before, _)| *before == reserved) {
            Some((_, mut charge)) => charge.resize(memory).map(|()| charge),
            None => {
                runtime.engines().memory(limit, Bytes(reserved), evict.clone()).charge_node(memory)
            }
        };
        match charged {
            Ok(charge) => self.charge = Some((reserved, charge)),
            Err(_) => evict(),
        }
    }
}

#[expect(unsafe_code, reason = "rustix cannot read the CPU clock of another process")]
fn cpu_time(child: &Child) -> Option<Duration> {
    let (mut clock, mut time) = (0, std::mem::MaybeUninit::<libc::timespec>::zeroed());
    // SAFETY: both pointers are valid for writing, and zeroes are a valid `timespec`.
    let time = unsafe {
        (libc::clock_getcpuclockid(child.id().cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, time.as_mut_ptr()) == 0)
            .then(|| time.assume_init())?
    };
    Some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}

/// Resident memory that no file backs.
fn anonymous_bytes(child: &Child) -> Option<u64> {
    let statm = std::fs::read_to_string(format!("/proc/{}/statm", child.id())).ok()?;
    let mut pages = statm.split(' ').skip(1).flat_map(str::parse::<u64>);
    let (resident, file_backed) = (pages.next()?, pages.next()?);
    Some(resident.saturating_sub(file_backed) * rustix::param::page_size() as u64)
}
