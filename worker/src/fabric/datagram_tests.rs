//! Datagram delivery, and the source addresses of replies.

use std::future::poll_fn;

use skep_runtime::{Datagram, Network as _};

use super::tests::{BACK, FRONT, at, world};
use super::*;

async fn receive(inbox: &mut Inbox) -> Datagram {
    poll_fn(|cx| inbox.poll_receive(cx)).await.expect("a datagram")
}

/// Empties the inbox.
fn drain(inbox: &mut Inbox) -> usize {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    let taken = std::iter::from_fn(|| match inbox.poll_receive(&mut cx) {
        std::task::Poll::Ready(datagram) => datagram,
        std::task::Poll::Pending => None,
    });
    taken.count()
}

fn any(port: u16) -> SocketAddr {
    SocketAddr::from(([0, 0, 0, 0], port))
}

#[tokio::test]
async fn a_response_comes_from_the_address_that_was_asked() {
    let (_fabric, tasks) = world();
    let (web, api) = (&tasks[0], &tasks[1]);
    let mut client = web.receive_at(any(0)).expect("binds");
    let from = client.addr();
    let mut server = api.receive_at(any(53)).expect("binds");
    let vip = at(FRONT, 20, 53);
    web.send(from, vip, "question".into()).expect("sent");
    let question = receive(&mut server).await;
    assert_eq!(question, Datagram { data: "question".into(), peer: at(FRONT, 11, from.port()) });
    api.send(server.addr(), question.peer, "answer".into()).expect("sent");
    assert_eq!(receive(&mut client).await, Datagram { data: "answer".into(), peer: vip });
    // A task's own address has no alternative.
    web.send(from, at(FRONT, 21, 53), "again".into()).expect("sent");
    assert_eq!(receive(&mut server).await.data, "again");
}

#[tokio::test]
async fn datagrams_of_one_socket_stay_with_one_task_while_it_takes_them() {
    let (fabric, tasks) = world();
    let web = &tasks[0];
    let mut servers = [&tasks[1], &tasks[2]].map(|task| task.receive_at(any(53)).expect("binds"));
    let client = web.receive_at(any(0)).expect("binds");
    for _ in 0..5 {
        web.send(client.addr(), at(FRONT, 20, 53), "x".into()).expect("sent");
    }
    let mut got: Vec<usize> = servers.iter_mut().map(drain).collect();
    assert!(got == [5, 0] || got == [0, 5], "{got:?}");
    // Another socket is another flow, and gets the other task.
    let other = web.receive_at(any(0)).expect("binds");
    web.send(other.addr(), at(FRONT, 20, 53), "y".into()).expect("sent");
    let busy = got.iter().position(|count| *count == 5).expect("one");
    got = servers.iter_mut().map(drain).collect();
    assert_eq!(got[1 - busy], 1);
    fabric.leave(tasks[1 + busy].member().task);
    web.send(client.addr(), at(FRONT, 20, 53), "z".into()).expect("sent");
    assert_eq!(drain(&mut servers[1 - busy]), 1, "the one that is left");
}

#[tokio::test]
async fn datagrams_reach_shared_networks_and_nothing_else() {
    let (_fabric, tasks) = world();
    let (web, db) = (&tasks[0], &tasks[3]);
    let mut secret = db.receive_at(any(53)).expect("binds");
    let socket = web.receive_at(any(0)).expect("binds").addr();
    let socket = web.receive_at(any(socket.port())).expect("free again");
    for (to, expected) in [
        (at(BACK, 31, 53), NetworkError::AccessDenied),
        (at(BACK, 30, 53), NetworkError::AccessDenied),
        (SocketAddr::from(([8, 8, 8, 8], 53)), NetworkError::AccessDenied),
        (SocketAddr::from(([255, 255, 255, 255], 53)), NetworkError::AccessDenied),
        (SocketAddr::from(([169, 254, 169, 254], 80)), NetworkError::AccessDenied),
        (at(FRONT, 40, 53), NetworkError::Unreachable),
        (at(FRONT, 20, 53), NetworkError::ConnectionRefused),
        (SocketAddr::from(([127, 0, 0, 1], 53)), NetworkError::ConnectionRefused),
    ] {
        assert_eq!(web.send(socket.addr(), to, "x".into()), Err(expected), "{to}");
    }
    assert_eq!(drain(&mut secret), 0);
    // Nothing is sent from an address that the task has no socket at, as a reply or otherwise.
    assert!(web.send(at(FRONT, 11, 9), at(BACK, 31, 53), "x".into()).is_err());
    assert_eq!(drain(&mut secret), 0);
}

#[tokio::test]
async fn a_task_hears_itself_and_has_each_port_once() {
    let (fabric, tasks) = world();
    let web = &tasks[0];
    let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let mut own = web.receive_at(loopback(53)).expect("binds");
    let sender = web.receive_at(any(54)).expect("binds");
    web.send(sender.addr(), loopback(53), "me".into()).expect("sent");
    assert_eq!(receive(&mut own).await.peer, loopback(54));
    assert_eq!(web.receive_at(any(53)).err(), Some(NetworkError::AddressInUse));
    assert_eq!(web.receive_at(at(BACK, 31, 1)).err(), Some(NetworkError::AddressNotBindable));
    // Connections have ports of their own.
    assert!(web.listen(any(53)).is_ok());
    assert_eq!(web.send(own.addr(), at(FRONT, 20, 1), "x".into()), Err(NetworkError::Unreachable));
    fabric.leave(web.member().task);
    assert!(poll_fn(|cx| own.poll_receive(cx)).await.is_none(), "it ends with its task");
    assert_eq!(web.receive_at(any(99)).err(), Some(NetworkError::Unreachable));
}
