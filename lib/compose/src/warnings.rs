//! The notes about compose files. `ignored` lists the keys that mean nothing for a component.

skep_api::warnings! {
    // Keys without an effect.
    note ignored_device(name, entry, supported) = "service {name}: device `{entry}` is ignored: {supported}";
    note misplaced_label(name, label) = "service {name}: `{label}` has no effect under `labels`; move it to \
        `deploy.labels`";
    note misplaced_options() = "`x-skep` has no effect at the top level, except for `expires`; move its other keys \
        into a service";
    note of_service(name, text) = "service {name}: {text}";
    note overridden_restart() = "`restart` has no effect, because `deploy.restart_policy` is set";
    note unknown_dependency(name, near) = "waits for `{name}`, which is not a service of this file{near}";
    note misspelt_extension(key) = "`{key}` has no effect; did you mean `x-skep`?";
    note unused_before_update() = "`before_update` has no effect until another service depends on this one with \
        `condition: service_completed_successfully`";

    // Readings that Docker has too. Admission refuses a deploy that empties a variable of a running service.
    note other_reading(settings) = "The file is read as by `docker stack deploy`: quotes, `$` and `#` in an env file \
        are part of the value, and an empty value is taken from your environment. Compose and `skep up` set these \
        differently: {settings}. Choose a dialect with --compat=spec or --compat=swarm.";
    note unset_variables(unset) = "These variables are not set and become empty: {unset}. Set them in your \
        environment or in `.env`, or write `$$` for a literal `$`.";
    note other_dialect(path, place, variables) = "`{path}`{place} is not valid for `docker stack deploy`, so the file \
        is read by the Compose Specification. That dialect treats quotes, `$`, `#` and empty values differently, \
        which changes these variables: {variables}. Choose a dialect with --compat=spec or --compat=swarm.";
    note cycle(cycle) = "{cycle}. None of these services can start first. Remove one from `depends_on`, or ignore \
        that key with --compat=swarm.";
    note external_name(kind, name) = "{kind} {name}: {kind}.external.name is deprecated in favor of {kind}.name";
    note no_home() = "cannot expand '~', because the environment lacks HOME";
}
