//! Recognises the images that release 0.4.0 built.

/// The interpreters of 0.4.0 have no section that describes them, but these texts in their memory.
pub(crate) const INTERPRETER_MARKS: [(&[u8], &str); 2] = [
    (b"3.14.0 (main, ", "Python 3.14.0"),
    (b"/rquickjs-core-0.14.0/", "JavaScript (rquickjs 0.14.0)"),
];
