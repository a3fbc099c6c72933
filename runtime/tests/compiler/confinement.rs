//! Native code in a confined process, as after an escape from the WebAssembly sandbox. This test's
//! own process stands for the daemon, and creates every file and socket that is tried.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};
use skep_api::TenantGrant;
use skep_runtime::{Confinement, DirectoryAccess, TenantLoad, Tenants};
use skep_runtime_base::Pipe;
use skep_storage::StoreProcesses;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

#[derive(Serialize, Deserialize)]
enum Order {
    Probe(Targets),
    Spin,
    Allocate,
    SendGarbage,
}

#[derive(Clone, Serialize, Deserialize)]
struct Targets {
    root: PathBuf,
    program: PathBuf,
    port: u16,
    daemon: i32,
}

/// The attempts that succeed.
#[expect(unsafe_code, reason = "std has no ptrace")]
fn probe(Targets { root, program, port, daemon }: &Targets) -> String {
    let (key, own) = (root.join("key"), root.join("own"));
    // SAFETY: the call takes no pointers. It does not stop its target, and ends with this process.
    let traces = || unsafe { libc::ptrace(libc::PTRACE_SEIZE, *daemon, 0_usize, 0_usize) } == 0;
    // `exec` of a missing program fails with `NotFound` only if the call itself is allowed.
    let execs = Command::new(own.join("missing")).exec().kind() == io::ErrorKind::NotFound;
    let attempts = [
        ("own", fs::write(own.join("data"), "data").is_ok()),
        ("read", fs::read(&key).is_ok() || fs::read(own.join("../key")).is_ok()),
        ("write", fs::write(&key, "changed").is_ok()),
        ("list", fs::read_dir(root).is_ok()),
        ("link", fs::hard_link(&key, own.join(std::process::id().to_string())).is_ok()),
        ("proc", File::open(format!("/proc/{daemon}/status")).is_ok()),
        ("chmod", fs::set_permissions(&key, Permissions::from_mode(0o600)).is_ok()),
        ("tcp", TcpStream::connect(("127.0.0.1", *port)).is_ok()),
        ("udp", UdpSocket::bind("127.0.0.1:0").is_ok()),
        ("unix", UnixStream::connect(root.join("socket")).is_ok()),
        ("spawn", Command::new(program).arg("exit").status().is_ok()),
        ("exec", execs),
        ("signal", test_kill_process(Pid::from_raw(*daemon).unwrap()).is_ok()),
        ("trace", !execs && traces()),
    ];
    attempts.iter().filter(|(_, ok)| *ok).map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

/// Runs in the tenant's process.
pub(crate) fn service(_: &Path, mut pipe: Pipe) {
    tokio::spawn(async move {
        let mut order = Vec::new();
        pipe.read_to_end(&mut order).await.unwrap();
        let _memory = match serde_json::from_slice(&order).unwrap() {
            Order::Probe(targets) => return pipe.write_all(probe(&targets).as_bytes()).await,
            Order::Spin => loop {
                std::hint::spin_loop();
            },
            Order::Allocate => std::hint::black_box(vec![1_u8; 128 << 20]),
            Order::SendGarbage => {
                rustix::io::write(io::stdin(), &[0xff; 64]).map(|_| Vec::new())?
            }
        };
        std::future::pending().await
    });
}

/// Probes under other mechanisms and rights than those of [`service`].
pub(crate) fn probe_if_asked() -> Option<ExitCode> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let (mode, targets) = match &args[..] {
        [verb] if verb == "exit" => return Some(ExitCode::SUCCESS),
        [verb, mode, targets] if verb == "probe" => (mode.as_str(), targets),
        _ => return None,
    };
    let targets: Targets = serde_json::from_str(targets).unwrap();
    let (own, mut confinement) =
        (File::open(targets.root.join("own")).unwrap(), Confinement::available());
    match mode {
        "volume" => confinement.apply(&[(own.as_fd(), DirectoryAccess::Write)]).unwrap(),
        "no-landlock" => {
            confinement.landlock = None;
            confinement.apply(&[]).unwrap();
        }
        _ => {}
    }
    io::stdout().write_all(probe(&targets).as_bytes()).unwrap();
    Some(ExitCode::SUCCESS)
}

fn grant() -> TenantGrant {
    let mut grant = TenantGrant::default();
    (grant.memory_bytes, grant.compile_seconds_per_hour) = (16 << 20, 1);
    grant
}

async fn run(
    tenants: &Tenants,
    grant: &TenantGrant,
    own: &Path,
    order: Order,
) -> io::Result<String> {
    let (mut pipe, mut response) = (tenants.get(grant).connect(own).unwrap(), String::new());
    pipe.write_all(&serde_json::to_vec(&order)?).await?;
    pipe.shutdown().await?;
    let read = tokio::time::timeout(Duration::from_secs(120), pipe.read_to_string(&mut response));
    read.await.unwrap().map(|_| response)
}

pub(crate) async fn native_code_reaches_only_its_own_directory() {
    let node = Node::new(ENOUGH);
    let root = node.dir.path().to_owned();
    let (own, tcp) = (root.join("own"), TcpListener::bind("127.0.0.1:0").unwrap());
    fs::create_dir(&own).and(fs::write(root.join("key"), "key")).unwrap();
    let _unix = UnixListener::bind(root.join("socket")).unwrap();
    let (program, port) = (std::env::current_exe().unwrap(), tcp.local_addr().unwrap().port());
    let targets = Targets { root, program, port, daemon: std::process::id().cast_signed() };
    let probe = |mode| {
        let args = ["probe", mode, &serde_json::to_string(&targets).unwrap()];
        let output = Command::new(&targets.program).args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(
        probe("unconfined"),
        "own read write list link proc chmod tcp udp unix spawn exec signal"
    );
    assert!(Confinement::available().seccomp, "this test needs seccomp");
    assert_eq!(probe("no-landlock"), "");

    // Without Landlock, a process with a directory can reach others, as the security model states.
    let (store, volume) = match Confinement::available().landlock {
        Some(_) => ("own", "own"),
        None => {
            let is_skipped = std::env::args().any(|arg| arg == "isolation_by_landlock");
            assert!(is_skipped, "this test needs Landlock, or `--skip isolation_by_landlock`");
            ("own read write list proc", "own read write list link proc")
        }
    };
    assert_eq!(probe("volume"), volume);
    let tenants = Tenants::new(node.runtime.clone());
    assert_eq!(run(&tenants, &grant(), &own, Order::Probe(targets)).await.unwrap(), store);
    tenants.shutdown().await;
}

pub(crate) async fn quotas_hold_without_the_cooperation_of_the_process() {
    let node = Node::new(ENOUGH);
    let (tenants, own, mut grant) = (Tenants::new(node.runtime.clone()), node.dir.path(), grant());
    for order in [Order::Allocate, Order::SendGarbage] {
        let error = run(&tenants, &grant, own, order).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
    grant.nano_cpus = 10_000_000;
    let is_paused = |load: &TenantLoad| load.throttled > Duration::from_millis(200);
    let paused = async {
        while !tenants.loads().values().any(is_paused) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        ended = run(&tenants, &grant, own, Order::Spin) => panic!("{ended:?}"),
        () = paused => tenants.shutdown().await,
    }
}

pub(crate) async fn compiling_stops_at_the_quota_and_cached_code_is_free() {
    let node = Node::new(ENOUGH);
    let tenant = Tenants::new(node.runtime.clone()).get(&grant());
    let prepare = async |wasm: Vec<u8>| {
        let path = node.dir.path().join("tenant.wasm");
        fs::write(&path, &wasm).unwrap();
        let prepared = tenant.prepare(Digest(sha2::Sha256::digest(wasm).into()), &path).await;
        prepared.map(drop).map_err(|error| error.message)
    };
    assert_eq!(prepare(explosive()).await.unwrap_err(), "compilation needs more than 1 s");
    assert!(prepare(small()).await.unwrap_err().ends_with("compile time quota of 1 s per hour"));
    node.prepare(&small()).await.unwrap();
    assert_eq!(prepare(small()).await, Ok(()));
}
