//! The two dialects of compose files, and the table of their differences.
//!
//! The differences of single keys are in the schemas, and in the tables of `merge` and
//! `interpolate`.

use crate::schema::{Object, ROOT, SPEC_ROOT};

/// A dialect of compose files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// That of `docker stack deploy`.
    Swarm,
    /// The compose specification.
    Spec,
}

/// How a dialect reads files.
pub(crate) struct Rules {
    pub(crate) schema: &'static Object,
    /// `version` selects the valid keys, and all files must have the same. Otherwise it is ignored.
    pub(crate) has_versions: bool,
    /// A file with only comments has an error of its own.
    pub(crate) reports_empty_files: bool,
    /// Files are merged as written and then decoded, which `!reset`, `!override`, `extends` and
    /// `include` need. Otherwise each file is decoded, and the records are merged.
    pub(crate) merges_before_decoding: bool,
    /// The operators that may follow a variable's name.
    pub(crate) operators: &'static [&'static str],
    /// An operator applies only inside braces. Otherwise `$A:-b` has a default too.
    pub(crate) operators_need_braces: bool,
    /// The text after an operator may have variables. Otherwise it ends at the next `}`.
    pub(crate) nests_variables: bool,
    /// A `$` that starts no variable stands for itself. Otherwise it is an error.
    pub(crate) allows_lone_dollar: bool,
    /// Only a substituted text is cast to a number or boolean, before validation. Otherwise any
    /// text is, after merging.
    pub(crate) casts_on_substitution: bool,
    /// The values of an `env_file` have no quotes, escapes, variables or comments.
    pub(crate) has_literal_env_files: bool,
    /// An empty value in `environment` is taken from the deployer, like a missing one.
    pub(crate) inherits_empty_values: bool,
    /// A cycle in `depends_on` is an error. Otherwise it is a warning.
    pub(crate) refuses_cycles: bool,
}

static SWARM: Rules = Rules {
    schema: &ROOT,
    has_versions: true,
    reports_empty_files: false,
    merges_before_decoding: false,
    operators: &[":-", "-", ":?", "?"],
    operators_need_braces: false,
    nests_variables: false,
    allows_lone_dollar: false,
    casts_on_substitution: true,
    has_literal_env_files: true,
    inherits_empty_values: true,
    refuses_cycles: false,
};

static SPEC: Rules = Rules {
    schema: &SPEC_ROOT,
    has_versions: false,
    reports_empty_files: true,
    merges_before_decoding: true,
    operators: &[":-", "-", ":?", "?", ":+", "+"],
    operators_need_braces: true,
    nests_variables: true,
    allows_lone_dollar: true,
    casts_on_substitution: false,
    has_literal_env_files: false,
    inherits_empty_values: false,
    refuses_cycles: true,
};

impl Dialect {
    pub(crate) fn rules(self) -> &'static Rules {
        match self {
            Self::Swarm => &SWARM,
            Self::Spec => &SPEC,
        }
    }
}
