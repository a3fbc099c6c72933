//! The build script does the work.
