//! Streams that move from QUIC to TCP.

use std::time::Duration;

use super::*;

/// Bytes in which a lost or repeated block shows.
fn pattern(length: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(0..251).repeat(length / 251 + 1);
    bytes.truncate(length);
    bytes
}

async fn send(from: &mut Connection, to: &mut Connection, data: &[u8]) {
    let mut received = vec![0; data.len()];
    let both =
        async { tokio::try_join!(from.pipe.write_all(data), to.pipe.read_exact(&mut received)) };
    in_time("a transfer", both).await.expect("transferred");
    assert!(received == data);
}

async fn wait_until_released(world: &World) {
    let released = async {
        while world.sides.values().any(|side| side.links.bulk_connections() > 0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time("closing the connections", released).await;
}

#[tokio::test]
async fn a_stream_arrives_whole_if_it_ends_before_during_or_after_its_move() {
    let world = World::new();
    let (web, api) = world.tasks();
    let mut listener = api.listen(any(80)).expect("listens");
    for kib in [1500, 2048, 2100, 2200, 2400, 6000] {
        let mut near = web.connect(at(FRONT, 20, 80)).await.expect("connects");
        let (mut far, data) = (accept(&mut listener).await, pattern(kib << 10));
        for _direction in 0..2 {
            send(&mut near, &mut far, &data).await;
            near.pipe.shutdown().await.expect("ended");
            assert_eq!(in_time("the end", far.pipe.read(&mut [0])).await.expect("a clean end"), 0);
            std::mem::swap(&mut near, &mut far);
        }
    }
    wait_until_released(&world).await;
}

#[tokio::test]
async fn a_moved_stream_is_reset_by_its_sender_and_by_a_node_removal() {
    let world = World::new();
    let (web, api) = world.tasks();
    let mut listener = api.listen(any(80)).expect("listens");
    for is_removed in [false, true] {
        let mut near = web.connect(at(FRONT, 20, 80)).await.expect("connects");
        let (mut far, data) = (accept(&mut listener).await, pattern(1 << 20));
        let moved = async {
            while world.sides[&TWO].links.bulk_connections() == 0 {
                send(&mut near, &mut far, &data).await;
            }
        };
        in_time("the move", moved).await;
        send(&mut near, &mut far, &data).await;
        send(&mut near, &mut far, b"a short message is flushed").await;
        if is_removed {
            world.introduce(
                TWO,
                &[PeerNode { node: Id::from_u128(ONE), place: PeerPlace::Removed }],
            );
        } else {
            near.pipe.reset();
        }
        let error = in_time("the reset", far.pipe.read_u8()).await.expect_err("broken");
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        wait_until_released(&world).await;
    }
}
