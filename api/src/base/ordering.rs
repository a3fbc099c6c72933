//! Sorting and building ordered maps, with less machine code than the standard library's ways.
//!
//! The standard library compiles its sort, about 5 kB, again for each closure that a caller passes. Collecting a
//! `BTreeMap` also sorts, with a copy for each type of iterator.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts that share one copy of the algorithm.
pub trait OrderBy<T> {
    /// Like [`slice::sort_by`].
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like [`slice::sort_by_key`].
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        swaps.into_iter().enumerate().for_each(|(a, b)| self.swap(a, b));
    }
}

/// For each position in turn, the position with which to swap it.
fn sorting_swaps(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources = Vec::from_iter(0..length);
    sources.sort_by(|a, b| compare(*a, *b));
    // Where the item of each original position is now, and the reverse.
    let (mut position_of, mut item_at) = (Vec::from_iter(0..length), Vec::from_iter(0..length));
    for (target, source) in sources.iter_mut().enumerate() {
        *source = position_of[*source];
        let displaced = item_at[target];
        (position_of[displaced], item_at[*source]) = (*source, displaced);
    }
    sources
}

/// Collects pairs by inserting them.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Like `collect`: the last value of a repeated key is kept.
    fn collect_map(self) -> BTreeMap<K, V> {
        map_of(self)
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

/// Like `BTreeMap::from_iter`.
pub fn map_of<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(pairs);
    map
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every sequence of up to five keys out of five, so also every permutation.
    #[test]
    fn the_results_are_those_of_the_standard_library() {
        let sequences = (0..=5).flat_map(|length| (0..5_u32.pow(length)).map(move |n| (length, n)));
        for (length, number) in sequences {
            let pairs = Vec::from_iter((0..length).map(|at| (number / 5_u32.pow(at) % 5, at)));
            let (mut ordered, mut sorted) = (pairs.clone(), pairs.clone());
            ordered.order_by_key(|(key, _)| *key);
            sorted.sort_by_key(|(key, _)| *key);
            assert_eq!(ordered, sorted);
            assert_eq!(pairs.iter().copied().collect_map(), BTreeMap::from_iter(pairs));
        }
    }
}
