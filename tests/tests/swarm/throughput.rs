//! `cargo xtask bench mesh`: one stream between guests on two daemons, in turns with plain TLS between the
//! same two network namespaces. Their MTU is 1500.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use rustls::pki_types::PrivateKeyDer;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use skep_tests::swarm::Swarm;
use skep_tests::wait_for;

use crate::addresses::skep;

const ROUNDS: usize = 7;
const MIB: usize = 512;
/// The size of a write, as in the guest.
const BLOCK: usize = 64 << 10;

#[test]
#[expect(clippy::print_stdout, reason = "it reports to the terminal")]
#[ignore = "a benchmark: cargo xtask bench mesh"]
fn one_stream_between_two_nodes() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm["m1"].load("rt-acts", "acts:1")?;
    skep(&swarm, "m1", "network create -d overlay net")?;
    let create = "service create -q --network net --constraint node.hostname==";
    skep(&swarm, "m1", &format!("{create}w1 --name sink acts:1 swallow 7000"))?;
    skep(&swarm, "m1", &format!("{create}m1 -p 7000:7000 acts:1 obey 7000"))?;
    wait_for("a first transfer", || between_guests(&swarm, 1), |_| true)?;
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let (mesh, tls) = (between_guests(&swarm, MIB)?, over_tls(&swarm)?);
        rounds.push([mesh, tls, mesh / tls]);
    }
    println!("one stream between two nodes: median (range) of {ROUNDS} rounds of {MIB} MiB");
    let rows = [("guest to guest, MB/s", 0), ("plain TLS, MB/s", 0), ("ratio (goal: 0.5)", 2)];
    for (column, (name, digits)) in rows.into_iter().enumerate() {
        rounds.sort_by(|a, b| a[column].total_cmp(&b[column]));
        let [low, median, high] = [0, ROUNDS / 2, ROUNDS - 1].map(|round| rounds[round][column]);
        println!("{name:22}{median:>6.digits$} ({low:.digits$} to {high:.digits$})");
    }
    Ok(())
}

/// The guest responds after the receiver has confirmed the last byte.
fn between_guests(swarm: &Swarm, mib: usize) -> Result<f64> {
    let mut guest = swarm.network().connect("m1", ([127, 0, 0, 1], 7000).into())?;
    let start = Instant::now();
    guest.write_all(format!("pour sink 7000 {mib}").as_bytes())?;
    guest.shutdown(Shutdown::Write)?;
    let response = std::io::read_to_string(guest)?;
    response.trim().parse::<f64>().with_context(|| response.clone())?;
    Ok(rate(mib, start))
}

fn over_tls(swarm: &Swarm) -> Result<f64> {
    let certified = rcgen::generate_simple_self_signed(["sink".to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let mut roots = RootCertStore::empty();
    roots.add(certified.cert.der().clone())?;
    let server = ServerConfig::builder_with_provider(skep_tls::provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.into()], key)?;
    let client = ClientConfig::builder_with_provider(skep_tls::provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let address = swarm["w1"].address();
    let listener = swarm.network().inside("w1", || Ok(TcpListener::bind((address, 0))?))?;
    let socket = swarm.network().connect("m1", listener.local_addr()?)?;
    let mut sender =
        StreamOwned::new(ClientConnection::new(Arc::new(client), "sink".try_into()?)?, socket);
    let mut receiver =
        StreamOwned::new(ServerConnection::new(Arc::new(server))?, listener.accept()?.0);
    let (start, blocks, mut block) = (Instant::now(), (MIB << 20) / BLOCK, vec![7; BLOCK]);
    let sent = block.clone();
    let receiving =
        std::thread::spawn(move || (0..blocks).try_for_each(|_| receiver.read_exact(&mut block)));
    (0..blocks).try_for_each(|_| sender.write_all(&sent))?;
    sender.flush()?;
    receiving.join().ok().context("the receiver panicked")??;
    Ok(rate(MIB, start))
}

fn rate(mib: usize, start: Instant) -> f64 {
    (mib << 20) as f64 / 1e6 / start.elapsed().as_secs_f64()
}
