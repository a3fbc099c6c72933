//! The warnings of `skep up`.

skep_api::warnings! {
    note other_daemon() = "`skep up` ignores the selected daemon; `skep stack deploy --build` deploys to it";
    note service_as_name(stack) = "{stack} is taken as the stack's name; `skep up` starts all services";
    note no_expiry() = "Ignoring x-skep.expires: the stack runs until you stop it";
    note one_node(setting, service) = "Ignoring {setting} of {service}: there is one node";
    note invalid_variable(label) = "Ignoring {label}: a service's variable is UTF-8 without `{{{{`; put it in .env";
    note overridden_variable(label, service) = "Ignoring {label}: the project sets it for {service}";
    note names_localhost(variable, service, advice) = "Warning: {variable} of {service} names localhost, which is the task itself on a swarm, \
        as in Docker; set it to the server's service there{advice}";
    note only_external(marker) = "Warning: this stack only has external servers; \
        `skep up -f {marker} --allow-host-port PORT` runs the project beside them";
    note too_many_files(max, root) = "Warning: watching only {max} files in {root}; list generated files in .gitignore";
    danger unclear_move(stack, directories) = "{stack} would start empty, although it has data from each of {directories}",
        fix "restore those directories whose data is not this project's, or delete their data with `skep down --volumes` there";
}
