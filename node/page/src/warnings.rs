//! The warnings of the web UI's own actions.

skep_api::warnings! {
    // The failed part of an action on several objects.
    note not_removed(name, cause) = "{name} stays: {cause}";
    note not_changed(name, cause) = "the change of {name}: {cause}";
    note outside_file(path) = "{path} is outside the project's directory, so it is not read";
}
