use proptest::prelude::*;
use skep_runtime_base::Pipe;
use tokio::sync::mpsc;

use super::*;
use crate::confined::protocol::ToDaemon;
use crate::confined::relay;

/// A daemon's channel, and the streams that its peer accepts.
fn connect() -> (Arc<Channel>, mpsc::UnboundedReceiver<Stream>) {
    let (near, far) = UnixStream::pair().unwrap();
    let (channel, (sender, accepted)) = (Channel::new(Side::Daemon), mpsc::unbounded_channel());
    let accept = move |(), stream| drop(sender.send(stream));
    tokio::spawn(async move { Channel::new(Side::Child).run(far, accept).await });
    let running = channel.clone();
    tokio::spawn(async move { running.run(near, |(), _| {}).await });
    (channel, accepted)
}

#[tokio::test]
async fn a_stalled_stream_holds_one_window_and_blocks_no_other() {
    let (channel, mut accepted) = connect();
    let stalled = channel.open(&());
    let writing = tokio::spawn(async move { stalled.write(vec![0; 8 << 20].into()).await });
    let unread = accepted.recv().await.unwrap();

    let mut near = relay::pipe(channel.open(&()), ());
    let mut far = relay::pipe(accepted.recv().await.unwrap(), ());
    let (sent, mut received) = ((0..=250).cycle().take(1 << 20).collect::<Vec<u8>>(), Vec::new());
    let send = async { near.write_all(&sent).await.and(near.shutdown().await) };
    tokio::try_join!(send, far.read_to_end(&mut received)).unwrap();
    assert!(received == sent);
    far.write_u8(7).await.unwrap();
    assert_eq!(near.read_u8().await.unwrap(), 7, "the other direction stays open");

    assert!(unread.channel.buffered_bytes() < 2 * WINDOW_BYTES);
    drop(unread);
    assert_eq!(writing.await.unwrap(), None);
}

#[tokio::test]
async fn a_reset_is_not_mistaken_for_the_end_of_a_connection() {
    let (channel, mut accepted) = connect();
    let ends: [(fn(Pipe), _); 2] =
        [(Pipe::reset, io::ErrorKind::ConnectionReset), (drop, io::ErrorKind::UnexpectedEof)];
    for (end, seen) in ends {
        end(relay::pipe(channel.open(&()), ()));
        let mut far = relay::pipe(accepted.recv().await.unwrap(), ());
        assert_eq!(far.read_u8().await.unwrap_err().kind(), seen);
    }
}

#[tokio::test]
async fn a_protocol_violation_ends_the_connection() {
    for (frames, error) in [
        (vec![header(1, DATA, FRAME_BYTES_MAX + 1)], "too much data"),
        ((0..200_000).map(|id| header(2 * id + 1, OPEN, 0)).collect(), "too much data"),
        (vec![header(2, OPEN, 0)], "an invalid stream ID"),
        (vec![header(1, OPEN, 0), header(1, OPEN, 0)], "an invalid stream ID"),
        (vec![header(1, OPEN, 0), header(1, 9, 0)], "an unknown frame"),
    ] {
        let (channel, mut open) = (Channel::new(Side::Daemon), Vec::new());
        let ended = channel.read(frames.as_flattened(), |(), stream| open.push(stream)).await;
        assert_eq!(ended.unwrap_err().to_string(), format!("it sent {error}"));
    }
}

#[test]
fn a_short_message_cannot_expand_to_a_long_list() {
    for (len, is_accepted) in [(10_000, true), (100_000, false)] {
        let message = encode(&vec![""; len]);
        let list = bounded::<_, String>(&mut postcard::Deserializer::from_bytes(&message));
        assert_eq!(list.is_ok(), is_accepted);
    }
}

proptest! {
    #[test]
    fn arbitrary_frames_leak_no_memory(
        frames in prop::collection::vec((0..3_u64, 0..5_u8, prop::collection::vec(0..9_u8, 0..20)), 0..20),
    ) {
        let frame = |(id, kind, payload): (u64, u8, Vec<u8>)| {
            [&header(2 * id + 1, kind, payload.len())[..], &payload].concat()
        };
        let input: Vec<u8> = frames.into_iter().flat_map(frame).collect();
        let (channel, mut open) = (Channel::new(Side::Daemon), Vec::new());
        let reading = channel.read(&input[..], |_: ToDaemon, stream| open.push(stream));
        tokio::runtime::Builder::new_current_thread().build()?.block_on(reading).unwrap_err();
        channel.close();
        drop(open);
        prop_assert_eq!(channel.buffered_bytes(), 0);
    }
}
