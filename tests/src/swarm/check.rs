//! Checks that a history of calls is linearizable: each call can be given one instant between its
//! invocation and its response, such that the resulting order is valid for a sequential object.
//!
//! The search is Wing and Gong's, with Lowe's memoization: take one of the calls that may be next,
//! and backtrack if none fits. The memo key is the set of calls taken and the resulting state.
//!
//! A call without a response may have taken effect, even much later. Values are unique, so if a
//! read shows it, it happened before that read's response; if none does, it can be omitted, because
//! no observation depends on it.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// A sequential specification of an object.
pub trait Model {
    /// Its state.
    type State: Clone + Eq + Hash;
    /// A call and its response.
    type Op: Clone + Debug;

    /// The initial state.
    fn start(&self) -> Self::State;

    /// The state after a call, if its response is possible.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// The unique value that a call writes.
    fn writes(&self, op: &Self::Op) -> Option<u64>;

    /// Whether a response shows that this was written.
    fn shows(&self, op: &Self::Op, written: u64) -> bool;
}

/// A call.
#[derive(Debug, Clone)]
pub struct Call<O> {
    /// The client and its manager.
    pub client: String,
    /// The operation and its result.
    pub op: O,
    /// Its invocation time, on a monotonic clock.
    pub called: u64,
    /// The time of its response, if that was conclusive.
    pub answered: Option<u64>,
}

/// Why a history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// This call fits no order of the earlier ones.
    NoOrder {
        /// The call's index in the history, from the deepest attempt.
        stuck: usize,
    },
    /// Two calls write the same value, so the check is void.
    WrittenTwice(u64),
    /// The step limit was reached.
    TooLong,
}

/// Enough steps for any history that the tests are meant to record.
const STEPS_MAX: usize = 20_000_000;

/// Checks whether a history is linearizable.
///
/// # Errors
///
/// Describes the violation.
pub fn linearizable<M: Model>(model: &M, history: &[Call<M::Op>]) -> Result<(), Fault> {
    let calls = settle(model, history)?;
    let mut search = Search::new(model, &calls);
    let (mut best, mut stuck) = (0, 0);
    let mut at = search.after(HEAD);
    for _ in 0..STEPS_MAX {
        if search.taken.len() == calls.len() {
            return Ok(());
        }
        let event = search.events[at];
        match event {
            Event::Call(call) if search.take(at, call) => at = search.after(HEAD),
            Event::Call(_) => at = search.after(at),
            // A response was reached before its call was taken.
            Event::Answer(call) => {
                if search.taken.len() >= best {
                    (best, stuck) = (search.taken.len(), calls[call].place);
                }
                match search.put_back() {
                    Some(put_back) => at = search.after(put_back),
                    None => return Err(Fault::NoOrder { stuck }),
                }
            }
        }
    }
    Err(Fault::TooLong)
}

/// A call with both timestamps, and its index in the history.
struct Settled<'a, O> {
    op: &'a O,
    called: u64,
    answered: u64,
    place: usize,
}

/// Gives unanswered calls an end, or leaves them out.
fn settle<'a, M: Model>(
    model: &M,
    history: &'a [Call<M::Op>],
) -> Result<Vec<Settled<'a, M::Op>>, Fault> {
    let mut written = HashSet::new();
    let mut calls = Vec::new();
    for (place, call) in history.iter().enumerate() {
        let writes = model.writes(&call.op);
        if let Some(value) = writes.filter(|value| !written.insert(*value)) {
            return Err(Fault::WrittenTwice(value));
        }
        let first_shown = |value| {
            let shown = history.iter().filter(|other| model.shows(&other.op, value));
            shown.filter_map(|other| other.answered).min()
        };
        if let Some(answered) = call.answered.or_else(|| writes.and_then(first_shown)) {
            calls.push(Settled { op: &call.op, called: call.called, answered, place });
        }
    }
    Ok(calls)
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Call(usize),
    Answer(usize),
}

/// The place before the first event, and after the last one.
const HEAD: usize = 0;

/// Calls and responses in time order, as a ring from which taken calls are unlinked.
struct Search<'a, M: Model> {
    model: &'a M,
    calls: &'a [Settled<'a, M::Op>],
    /// The first is a placeholder for the head.
    events: Vec<Event>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The event index of each call's response.
    answers: Vec<usize>,
    state: M::State,
    /// The calls taken, in order: their index, and the state before.
    taken: Vec<(usize, M::State)>,
    /// The same as a set of bits.
    set: Vec<u64>,
    tried: HashSet<(Vec<u64>, M::State)>,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, calls: &'a [Settled<'a, M::Op>]) -> Self {
        let moments = calls.iter().enumerate().flat_map(|(number, call)| {
            // Calls before responses: equal times count as concurrent.
            [(call.called, 0, Event::Call(number)), (call.answered, 1, Event::Answer(number))]
        });
        let mut moments: Vec<_> = moments.collect();
        moments.sort_by_key(|(time, kind, _)| (*time, *kind));
        let mut events = vec![Event::Answer(usize::MAX)];
        events.extend(moments.into_iter().map(|(_, _, event)| event));
        let count = events.len();
        let mut answers = vec![HEAD; calls.len()];
        for (at, event) in events.iter().enumerate().skip(1) {
            if let Event::Answer(call) = event {
                answers[*call] = at;
            }
        }
        Self {
            model,
            calls,
            events,
            next: (1..=count).map(|at| at % count).collect(),
            previous: (0..count).map(|at| (at + count - 1) % count).collect(),
            answers,
            state: model.start(),
            taken: Vec::new(),
            set: vec![0; calls.len().div_ceil(64)],
            tried: HashSet::new(),
        }
    }

    fn after(&self, at: usize) -> usize {
        self.next[at]
    }

    /// Takes a call as the next one, if it fits and leads to something new.
    fn take(&mut self, at: usize, call: usize) -> bool {
        let Some(state) = self.model.step(&self.state, self.calls[call].op) else { return false };
        self.set[call / 64] |= 1 << (call % 64);
        if !self.tried.insert((self.set.clone(), state.clone())) {
            self.set[call / 64] &= !(1 << (call % 64));
            return false;
        }
        self.taken.push((at, std::mem::replace(&mut self.state, state)));
        self.unlink(at);
        self.unlink(self.answers[call]);
        true
    }

    /// Undoes the last call taken, and returns its index.
    fn put_back(&mut self) -> Option<usize> {
        let (at, state) = self.taken.pop()?;
        let Event::Call(call) = self.events[at] else { return None };
        self.state = state;
        self.set[call / 64] &= !(1 << (call % 64));
        self.link(self.answers[call]);
        self.link(at);
        Some(at)
    }

    fn unlink(&mut self, at: usize) {
        self.next[self.previous[at]] = self.next[at];
        self.previous[self.next[at]] = self.previous[at];
    }

    /// Undoes the last [`Self::unlink`] that was not undone.
    fn link(&mut self, at: usize) {
        self.next[self.previous[at]] = at;
        self.previous[self.next[at]] = at;
    }
}

/// A read/write register, initially 0.
#[derive(Debug, Clone, Copy)]
pub struct Register;

/// A call of a [`Register`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterOp {
    /// Sets it.
    Write(u64),
    /// What it was.
    Read(u64),
}

impl Model for Register {
    type State = u64;
    type Op = RegisterOp;

    fn start(&self) -> u64 {
        0
    }

    fn step(&self, state: &u64, op: &RegisterOp) -> Option<u64> {
        match op {
            RegisterOp::Write(value) => Some(*value),
            RegisterOp::Read(value) => (value == state).then_some(*state),
        }
    }

    fn writes(&self, op: &RegisterOp) -> Option<u64> {
        match op {
            RegisterOp::Write(value) => Some(*value),
            RegisterOp::Read(_) => None,
        }
    }

    fn shows(&self, op: &RegisterOp, written: u64) -> bool {
        *op == RegisterOp::Read(written)
    }
}

/// A set of small numbers, made to be copied and compared often.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Numbers(Vec<u64>);

impl Numbers {
    /// Adds a number; true if it is new.
    pub fn insert(&mut self, number: u64) -> bool {
        let (word, bit) = Self::place(number);
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        let before = self.0[word];
        self.0[word] |= bit;
        before & bit == 0
    }

    /// Takes one out.
    pub fn remove(&mut self, number: u64) {
        let (word, bit) = Self::place(number);
        if let Some(word) = self.0.get_mut(word) {
            *word &= !bit;
        }
        // Equal sets have equal words.
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    /// Tests membership.
    pub fn contains(&self, number: u64) -> bool {
        let (word, bit) = Self::place(number);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    fn place(number: u64) -> (usize, u64) {
        let word = usize::try_from(number / 64).unwrap_or(usize::MAX);
        (word, 1 << (number % 64))
    }
}

impl FromIterator<u64> for Numbers {
    fn from_iter<I: IntoIterator<Item = u64>>(numbers: I) -> Self {
        let mut set = Self::default();
        numbers.into_iter().for_each(|number| {
            set.insert(number);
        });
        set
    }
}

/// A set that things are added to, and that is listed as a whole.
#[derive(Debug, Clone, Copy)]
pub struct GrowingSet;

/// A call of a [`GrowingSet`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetOp {
    /// Adds one.
    Add(u64),
    /// All its elements.
    List(Numbers),
}

impl Model for GrowingSet {
    type State = Numbers;
    type Op = SetOp;

    fn start(&self) -> Numbers {
        Numbers::default()
    }

    fn step(&self, state: &Numbers, op: &SetOp) -> Option<Numbers> {
        match op {
            SetOp::Add(value) => {
                let mut more = state.clone();
                more.insert(*value).then_some(more)
            }
            SetOp::List(listed) => (listed == state).then(|| state.clone()),
        }
    }

    fn writes(&self, op: &SetOp) -> Option<u64> {
        match op {
            SetOp::Add(value) => Some(*value),
            SetOp::List(_) => None,
        }
    }

    fn shows(&self, op: &SetOp, written: u64) -> bool {
        matches!(op, SetOp::List(listed) if listed.contains(written))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history as a diagram, one line per client: `[w1 ]` spans a call, and `[w1 ?` has no
    /// response.
    fn registers(pictures: &str) -> Result<(), Fault> {
        let op = |text: &str| match text.split_at(1) {
            ("w", value) => RegisterOp::Write(value.parse().expect("a value")),
            (_, value) => RegisterOp::Read(value.parse().expect("a value")),
        };
        linearizable(&Register, &history(pictures, op))
    }

    fn sets(pictures: &str) -> Result<(), Fault> {
        let op = |text: &str| match text.split_at(1) {
            ("a", value) => SetOp::Add(value.parse().expect("a value")),
            (_, values) => {
                SetOp::List(values.split(',').filter_map(|value| value.parse().ok()).collect())
            }
        };
        linearizable(&GrowingSet, &history(pictures, op))
    }

    fn history<O>(pictures: &str, op: impl Fn(&str) -> O) -> Vec<Call<O>> {
        let mut history = Vec::new();
        for line in pictures.lines() {
            for (start, _) in line.match_indices('[') {
                let end = start + line[start..].find([']', '?']).expect("a call has an end");
                let answered = line[end..].starts_with(']').then_some(end as u64);
                let op = op(line[start + 1..end].trim());
                history.push(Call { client: String::new(), op, called: start as u64, answered });
            }
        }
        history
    }

    #[test]
    fn histories_that_have_an_order_are_accepted() {
        for fine in [
            "",
            "[w1] [r1] [w2] [r2]",
            "[r0]",
            // During a write either value may be read, but never the old after the new.
            "[w1           ]\n [r0] [r1] [r1]",
            "[w1         ]\n[w2         ]\n [r2] [r1]",
            // Two writes at once: every order that all readers agree about.
            "[w1  ] [w2         ]\n      [r1] [r2]\n        [r1   ]",
            // A write without a response may take effect, even late, or never.
            "[w1 ?\n     [r0] [r1]",
            "[w1 ?\n     [r0] [w2] [r2] [r1]",
            "[w1 ?\n     [r0] [w2] [r2] [r2]",
        ] {
            assert_eq!(registers(fine), Ok(()), "{fine}");
        }
    }

    #[test]
    fn histories_without_an_order_are_refused() {
        for wrong in [
            // A stale read, a lost write, a value from nowhere.
            "[w1] [w2] [r1]",
            "[w1] [r0]",
            "[r7]",
            // Both values, the old one last.
            "[w1           ]\n [r1] [r0]",
            // Two readers that saw two writes in different orders.
            "[w1       ]\n[w2       ]\n [r1 ]      [r2]\n [r2 ]           [r1]",
            // A value read before it is written.
            "[r1] [w1]",
            "[r1] [w1 ?",
            // It happened, so it can't be undone.
            "[w1 ?\n    [r1] [r0]",
        ] {
            assert!(matches!(registers(wrong), Err(Fault::NoOrder { .. })), "{wrong}");
        }
        assert_eq!(registers("[w1] [w1]"), Err(Fault::WrittenTwice(1)));
    }

    #[test]
    fn sets_are_seen_as_a_whole() {
        for fine in [
            "[a1] [l1] [a2] [l1,2]",
            "[a1        ]\n[a2        ]\n [l2 ] [l1,2]",
            "[a1 ?\n[a2 ?\n      [l] [l2] [l2]",
        ] {
            assert_eq!(sets(fine), Ok(()), "{fine}");
        }
        for wrong in [
            "[a1] [l]",
            "[a1] [l1] [a2] [l2]",
            // Each list is valid alone, but they imply different orders.
            "[a1        ]\n[a2        ]\n [l1 ] [l1,2]\n [l2 ]",
            "[a1 ?\n      [l1] [l]",
        ] {
            assert!(matches!(sets(wrong), Err(Fault::NoOrder { .. })), "{wrong}");
        }
    }

    #[test]
    fn the_call_that_fits_nowhere_is_named() {
        assert_eq!(registers("[w1] [r1] [w2] [r1] [r2]"), Err(Fault::NoOrder { stuck: 3 }));
    }

    /// Like real histories: a few concurrent clients, thousands of calls, many unanswered.
    #[test]
    fn long_histories_are_decided() {
        let mut history = Vec::new();
        let mut listed = Numbers::default();
        for at in 0..3_000_u64 {
            let call = |op, called, answered| Call { client: String::new(), op, called, answered };
            match at % 3 {
                // Eight at the same time.
                0 => history.push(call(SetOp::Add(at), at * 10, Some(at * 10 + 80))),
                1 => history.push(call(SetOp::Add(at), at * 10, None)),
                _ => {
                    for added in (0..at.saturating_sub(9)).filter(|added| added % 3 == 0) {
                        listed.insert(added);
                    }
                    history.push(call(SetOp::List(listed.clone()), at * 10, Some(at * 10 + 5)));
                }
            }
        }
        assert_eq!(linearizable(&GrowingSet, &history), Ok(()));
        // The last list forgets one that the list before it had.
        let last = history.iter_mut().rev().find_map(|call| match &mut call.op {
            SetOp::List(listed) => Some(listed),
            SetOp::Add(_) => None,
        });
        last.expect("there are lists").remove(0);
        assert!(matches!(linearizable(&GrowingSet, &history), Err(Fault::NoOrder { .. })));
    }
}
