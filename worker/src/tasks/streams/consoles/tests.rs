use std::future::ready;

use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

const RUN: (Id<Service>, Id<Task>) = (Id::from_u128(1), Id::from_u128(2));
const ONE_INPUT: StandardStreams = StandardStreams {
    has_input: true,
    is_input_once: true,
    has_terminal: false,
    awaits_user: false,
};

#[derive(Default)]
struct Log(Mutex<Vec<Vec<u8>>>);

impl Output for Log {
    fn line(&self, _: OutputStream, text: &[u8]) {
        self.0.lock().push(text.to_vec());
    }
}

/// A user's end. Dropping it loses the user.
struct Client {
    to: mpsc::Sender<pb::CommandInput>,
    from: mpsc::Receiver<pb::CommandOutput>,
    done: CancellationToken,
}

fn attach(consoles: &Consoles, fill: fn(&mut pb::TaskAttachment)) -> Result<Client, Error> {
    let (mut request, streams) = (pb::TaskAttachment::default(), Streams::new([false; 3]));
    request.task = RUN.1.to_string();
    fill(&mut request);
    let done = consoles.attach(&RUN.0.to_string(), &request, streams.clone())?;
    let ((to, received), (sender, from)) = (mpsc::channel(1), mpsc::channel(1));
    let received = ReceiverStream::new(received).map(Some);
    tokio::spawn(async move { streams.relay(&sender, |output| output, received).await });
    Ok(Client { to, from, done })
}

fn open(consoles: &Consoles, settings: StandardStreams) -> (RunConsole, Arc<Tee>, Arc<Log>) {
    let log = Arc::new(Log::default());
    let run = consoles.open(RUN, settings, log.clone(), &(log.clone() as _));
    let tee = run.tee.clone();
    (run, tee, log)
}

impl Client {
    async fn type_in(&mut self, data: &[u8]) {
        assert!(self.from.recv().await.unwrap().wants_input);
        let mut input = pb::CommandInput::default();
        (input.data, input.is_received) = (Some(data.to_vec()), true);
        self.to.send(input).await.unwrap();
    }
}

#[tokio::test]
async fn a_waiting_user_gets_the_first_bytes_and_the_log_their_lines() {
    let consoles = Consoles::default();
    let mut user = attach(&consoles, |it| it.is_from_start = true).unwrap();
    // A start that fails does not use up its users.
    drop(open(&consoles, StandardStreams::default()));
    let (run, tee, log) = open(&consoles, StandardStreams::default());
    tee.write(OutputStream::Stdout, b"\xff\r\nrest");
    assert_eq!(user.from.recv().await.unwrap().texts[0].data, b"\xff\r\nrest");
    assert!(attach(&consoles, |it| it.is_from_start = true).is_err() && !user.done.is_cancelled());
    run.serve_until(ready(())).await;
    assert_eq!(*log.0.lock(), [&b"\xff"[..], b"rest"]);
    assert!(user.done.is_cancelled() && attach(&consoles, |_| {}).unwrap().done.is_cancelled());
}

#[tokio::test]
async fn a_slow_user_holds_the_task_back_until_it_leaves_and_then_the_log_does() {
    let consoles = Consoles::default();
    let user = attach(&consoles, |_| {}).unwrap();
    let (_run, tee, _) = open(&consoles, StandardStreams::default());
    let fill = || {
        let mut written = 0;
        while tee.writable().now_or_never().is_some() {
            tee.write(OutputStream::Stdout, &vec![0; 64 << 10]);
            written += 64 << 10;
        }
        written
    };
    assert_eq!((fill(), tee.is_throttled()), (256 << 10, false));
    drop(user);
    tee.writable().await;
    assert!(fill() >= skep_runtime::LOG_BURST_MAX);
}

#[tokio::test]
async fn an_input_ends_only_if_its_user_says_so() {
    for is_whole in [true, false] {
        let consoles = Consoles::default();
        let mut user = attach(&consoles, |it| it.has_input = true).unwrap();
        let (_run, tee, _) = open(&consoles, ONE_INPUT);
        assert_eq!(tokio::join!(tee.read(), user.type_in(b"part")).0, b"part");
        let leave = async move {
            if is_whole {
                user.type_in(b"").await;
            }
        };
        let mut abort = tee.users.abort.subscribe();
        let end = async {
            tokio::select! { rest = tee.read() => Some(rest), _ = abort.changed() => None }
        };
        assert_eq!(tokio::join!(end, leave).0, is_whole.then(Vec::new));
    }
}

#[tokio::test]
async fn an_open_input_passes_to_the_next_user() {
    let consoles = Consoles::default();
    let (_run, tee, _) = open(&consoles, StandardStreams { is_input_once: false, ..ONE_INPUT });
    let users = async {
        let mut first = attach(&consoles, |it| it.has_input = true).unwrap();
        first.type_in(b"").await;
        first.done.cancelled().await;
        attach(&consoles, |it| it.has_input = true).unwrap().type_in(b"next").await;
    };
    assert_eq!(tokio::join!(tee.read(), users).0, b"next");
}
