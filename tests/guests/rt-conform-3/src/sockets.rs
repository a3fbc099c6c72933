//! TCP, UDP and names.

use wasip3::clocks::monotonic_clock::wait_for;
use wasip3::sockets::ip_name_lookup::resolve_addresses;
use wasip3::sockets::types::{
    ErrorCode, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress, TcpSocket,
    UdpSocket,
};
use wasip3::wit_bindgen::rt::async_support::{StreamReader, spawn_local};

use crate::{all, say, stream};

const V4: IpAddressFamily = IpAddressFamily::Ipv4;

pub(crate) async fn run() {
    states().await;
    binding().await;
    connections().await;
    options();
    datagrams().await;
    names().await;
}

fn at(port: u16) -> IpSocketAddress {
    IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: (127, 0, 0, 1) })
}

const V6: IpSocketAddress = IpSocketAddress::Ipv6(Ipv6SocketAddress {
    port: 9,
    flow_info: 0,
    address: (0, 0, 0, 0, 0, 0, 0, 1),
    scope_id: 0,
});

fn port(address: Result<IpSocketAddress, ErrorCode>) -> u16 {
    match address {
        Ok(IpSocketAddress::Ipv4(address)) => address.port,
        other => panic!("no IPv4 address: {other:?}"),
    }
}

/// A socket that listens, its connections, and its port.
fn listen() -> (TcpSocket, StreamReader<TcpSocket>, u16) {
    let socket = TcpSocket::create(V4).expect("there are few");
    socket.bind(at(0)).expect("a free port");
    let connections = socket.listen().expect("it can listen");
    let port = port(socket.get_local_address());
    (socket, connections, port)
}

/// The second connection is requested while the first is held.
pub(crate) async fn accept() {
    let socket = TcpSocket::create(V4).expect("there are few");
    let anywhere = Ipv4SocketAddress { port: 80, address: (0, 0, 0, 0) };
    socket.bind(IpSocketAddress::Ipv4(anywhere)).expect("a free port");
    let mut connections = socket.listen().expect("it can listen");
    println!("it listens");
    let first = connections.next().await.expect("the listener is there");
    say("another socket", TcpSocket::create(V4).map(drop));
    let second = spawn_local(async move { connections.next().await.is_some() });
    // Request it now.
    wait_for(1).await;
    drop(first);
    say("the second came", second.await);
}

async fn states() {
    let socket = TcpSocket::create(V4).expect("there are few");
    say("family", socket.get_address_family());
    say("address of a new one", socket.get_local_address());
    say("peer of a new one", socket.get_remote_address());
    say("a new one listens", socket.get_is_listening());
    say("bind to the other family", socket.bind(V6));
    say("receive from a new one", all(socket.receive()).await);
    say("send by a new one", socket.send(stream(b"x")).await);
    say("connect to port 0", socket.connect(at(0)).await);
    say("connect to the other family", socket.connect(V6).await);
    say("connect to nobody", socket.connect(at(1)).await);
    say("connect again", socket.connect(at(1)).await);
    let (socket, _connections, port) = listen();
    say("it listens", socket.get_is_listening());
    say("it has a port", port > 0);
    say("listen again", socket.listen().map(drop));
    say("connect what listens", socket.connect(at(port)).await);
    say("bind what listens", socket.bind(at(0)));
    let free = TcpSocket::create(V4).expect("there are few");
    say("listen without an address", free.listen().map(drop));
}

async fn binding() {
    let new = || TcpSocket::create(V4).expect("there are few");
    let of = |address| IpSocketAddress::Ipv4(Ipv4SocketAddress { port: 9, address });
    say("bind to a foreign address", new().bind(of((192, 0, 2, 1))));
    say("bind to the broadcast address", new().bind(of((255, 255, 255, 255))));
    let server = new();
    server.bind(at(0)).expect("a free port");
    let chosen = port(server.get_local_address());
    say("bind chooses a port", chosen > 0);
    say("connect to what is only bound", new().connect(at(chosen)).await);
    drop(server.listen().expect("it can listen"));
    say("listen keeps the port", port(server.get_local_address()) == chosen);
    say("backlog of a listener", server.set_listen_backlog_size(5));
    say("bind to a listener's address", new().bind(at(chosen)));
    let client = new();
    client.bind(at(0)).expect("a free port");
    let own = port(client.get_local_address());
    say("connect after the stream was dropped", client.connect(at(chosen)).await);
    say("connect keeps the port", port(client.get_local_address()) == own);
    say("backlog of a client", client.set_listen_backlog_size(5));
}

async fn connections() {
    let (socket, mut connections, port_here) = listen();
    let client = TcpSocket::create(V4).expect("there are few");
    say("connect", client.connect(at(port_here)).await);
    let server = connections.next().await.expect("it is there");
    say("its port", port(server.get_local_address()) == port_here);
    let (near, far) = (port(client.get_local_address()), port(server.get_remote_address()));
    say("its peer's port", near == far);
    say("its peer", port(client.get_remote_address()) == port_here);
    let sent = client.send(stream(b"question"));
    say("receive until the end", all(server.receive()).await);
    say("sent", sent.await);
    say("receive twice", all(server.receive()).await);
    say("send twice", client.send(stream(b"again")).await);
    let block: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
    let sent = server.send(stream(&block));
    drop(server);
    let (bytes, end) = client.receive();
    drop(client);
    say("much of who is gone", (bytes.collect().await == block, end.await, sent.await));

    let client = TcpSocket::create(V4).expect("there are few");
    client.connect(at(port_here)).await.expect("somebody listens");
    let server = connections.next().await.expect("it is there");
    let (mut bytes, end) = client.receive();
    let sent = server.send(stream(b"one"));
    say("read one and stop", bytes.next().await);
    drop(bytes);
    say("how that ended", end.await);
    say("sent to who stopped", sent.await);
    drop((socket, connections));
    let late = TcpSocket::create(V4).expect("there are few");
    say("connect to who is gone", late.connect(at(port_here)).await);
}

fn options() {
    let socket = TcpSocket::create(V4).expect("there are few");
    say("keep alive", (socket.set_keep_alive_enabled(true), socket.get_keep_alive_enabled()));
    let second = 1_000_000_000;
    say("idle time", (socket.set_keep_alive_idle_time(second), socket.get_keep_alive_idle_time()));
    say("interval", (socket.set_keep_alive_interval(second), socket.get_keep_alive_interval()));
    say("count", (socket.set_keep_alive_count(3), socket.get_keep_alive_count()));
    say("hops", (socket.set_hop_limit(7), socket.get_hop_limit()));
    say("buffers", (socket.set_receive_buffer_size(65536), socket.set_send_buffer_size(65536)));
    say("backlog", socket.set_listen_backlog_size(5));
    say("no idle time", socket.set_keep_alive_idle_time(0));
    say("no interval", socket.set_keep_alive_interval(0));
    say("no count", socket.set_keep_alive_count(0));
    say("no hops", socket.set_hop_limit(0));
    say("no buffers", (socket.set_receive_buffer_size(0), socket.set_send_buffer_size(0)));
    say("no backlog", socket.set_listen_backlog_size(0));
}

async fn datagrams() {
    let (one, other) = (UdpSocket::create(V4), UdpSocket::create(V4));
    let (one, other) = (one.expect("there are few"), other.expect("there are few"));
    say("address of an unbound one", one.get_local_address());
    say("connect to port 0 while unbound", (one.connect(at(0)), one.get_local_address().is_ok()));
    say("receive unbound", one.receive().await.map(drop));
    say("bind", one.bind(at(0)));
    say("bind again", one.bind(at(0)));
    let here = at(port(one.get_local_address()));
    say("send unbound", other.send(b"hello".to_vec(), Some(here)).await);
    let (data, _) = one.receive().await.expect("one came");
    say("received", data.escape_ascii().to_string());
    say("send to nobody in particular", one.send(b"x".to_vec(), None).await);
    say("send to port 0", one.send(b"x".to_vec(), Some(at(0))).await);
    say("send to the other family", one.send(b"x".to_vec(), Some(V6)).await);
    say("peer of an unconnected one", one.get_remote_address());
    say("disconnect it", one.disconnect());
    let third = UdpSocket::create(V4).expect("there are few");
    third.bind(at(0)).expect("a free port");
    say("connect", third.connect(here));
    say("its peer", third.get_remote_address().map(|peer| port(Ok(peer)) == port(Ok(here))));
    say("send to its peer", third.send(b"peer".to_vec(), None).await);
    let (data, from) = one.receive().await.expect("one came");
    say("received that", data.escape_ascii().to_string());
    say("its sender", port(Ok(from)) == port(third.get_local_address()));
    say("send to another", third.send(b"x".to_vec(), Some(at(9))).await);
    let near = Some(at(port(third.get_local_address())));
    other.send(b"not heard".to_vec(), near).await.expect("it is sent");
    one.send(b"heard".to_vec(), near).await.expect("it is sent");
    let heard = third.receive().await.map(|(data, _)| data.escape_ascii().to_string());
    say("only its peer is heard", heard);
    say("disconnect", third.disconnect());
    say("disconnect again", third.disconnect());
    say("hops", (third.set_unicast_hop_limit(7), third.get_unicast_hop_limit()));
    say("no hops", third.set_unicast_hop_limit(0));
    say("no buffers", (third.set_receive_buffer_size(0), third.set_send_buffer_size(0)));
}

async fn names() {
    say("an address", resolve_addresses("127.0.0.1".to_owned()).await);
    say("no name", resolve_addresses(String::new()).await);
}
