//! Fills in templates by a seed.

pub(super) struct Random(u64);

/// The value of a variable that narrows or moves a run.
pub(super) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|it| it.parse().ok()).unwrap_or(default)
}

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 33) as usize % end
    }

    /// Replaces each `«NAME»` with one of that rule's texts. Past `depth`, a rule gives its first.
    pub(super) fn fill(&mut self, text: &str, rules: &[(&str, &[&str])], depth: usize) -> String {
        let mut parts = text.split('«');
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for (name, rest) in parts.filter_map(|it| it.split_once('»')) {
            let texts = rules.iter().find(|it| it.0 == name).map_or(&["?"][..], |it| it.1);
            let chosen = texts[if depth == 0 { 0 } else { self.below(texts.len()) }];
            filled += &self.fill(chosen, rules, depth.saturating_sub(1));
            filled += rest;
        }
        filled
    }
}
