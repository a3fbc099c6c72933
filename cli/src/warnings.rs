//! The warnings of the commands, except those of deploys, builds and waiting, which have their own tables.

skep_api::warnings! {
    // Conditions that a daemon reports, in its own words.
    note condition(text) = "warning: {text}";
    note node_status(node, message) = "note: {node}: {message}";
    note node_condition(name, condition, remedy) = "warning: {name}: its {condition}; {remedy}";
    note expired_certificate(name, when, id) = "warning: {name}: its certificate expired {when}; run `skep node \
        readmit {id}`";
    note kept_compiler(node, wasmtime) = "WARNING: node {node} (wasmtime {wasmtime}) depends on the compiler of \
        another release, which gets no security fixes. Upgrade it to the managers' version of Skep.";
    note no_compiler(node, wasmtime, condition) = "WARNING: no manager can compile for node {node} (wasmtime \
        {wasmtime}). Its tasks keep running, but it cannot start new images{condition}. Upgrade it to the managers' \
        version of Skep, and run the default build on a manager.";
    note invitation_problem(name, problem) = "WARNING: invitation {name}: {problem}";

    // Flags and settings without an effect.
    note unused_mount_option(key) = "--mount: {key} has no effect on a component";
    note options_of_other_mount(kind) = "--mount: options of other mount types have no effect on type={kind}";
    note unknown_driver_option(option) = "note: the network's driver has no option {option}";
    note unused_store_label(key, value) = "WARNING: `{key}={value}` has no effect; only `{key}=true` places stores \
        here";
    note unknown_node_option(key, heartbeat_label) = "WARNING: `{key}` is not a node option and is stored as a plain \
        label; did you mean `{heartbeat_label}`?";
    note flag_after_image(flag) = "warning: `{flag}` follows the image, so it is passed to the component";
    note unused_ipv6() = "note: --ipv6 has no effect: addresses within a swarm are IPv4";
    note unused_stop_signal() = "--stop-signal has no effect: Skep stops a task by closing its listeners, then kills \
        it after --stop-grace-period";
    note unused_data_path_port() = "note: --data-path-port has no effect: tasks reach each other over port 7946/udp";
    note unused_max_snapshots() = "note: --max-snapshots has no effect: a manager keeps its newest snapshot";
    note acme_off() = "note: ACME is off until you set --acme-directory, for example to letsencrypt";
    note dns_off() = "note: DNS-01 is off until you set --acme-dns";
    note overridden_context() = "Warning: SKEP_HOST or SKEP_CONTEXT overrides the current context; unset it";

    // What a command does as it was asked to.
    note removed_on_stop(remove_warning) = "WARNING: {remove_warning}";
    note job_without_data(name) = "WARNING: this job does not get the stores, variables, secrets or volumes of the \
        service {name}; for those, use `skep service run {name} COMMAND`";
    note dependents(name, all) = "warning: {name} is needed by {all}";
    note token_of_old_root() = "warning: this token stops working when the current root rotation ends";
    note link_without_host() = "WARNING: the web UI has no host name, so the link leads to this manager's own \
        address; set one with `skep swarm update --ui-host HOST`";
    note earlier_tenant_domain(previous) = "WARNING: tenants' services with routes under {previous} are stopped until \
        they are updated, unless the tenant has that domain in `--domains`";
    note local_address() = "WARNING: a user of this address is an administrator when they omit the token. For \
        untrusted tenants, start the daemon with -H tcp://0.0.0.0:2376 --tlscacert --tlscert --tlskey.";
    note plain_password(path) = "The password is stored unencrypted in {path}.";
    note no_credentials(failure) = "{failure}; continuing without credentials";
    note unconfirmed_rollback(cause) = "warning: the next `skep stack rollback` may repeat this one: {cause}";
    note damaged_export(cause, loss) = "warning: {cause}; the file is for `sqlite3 FILE .recover`{loss}";
    note unchecked_export() = "The export was not checked, because this client-only build has no SQLite";

    // What backups lack. The data that they describe stays as it is.
    note possible_branch(cause, name) = "warning: {cause}; if `skep backup status` shows a branch, run `skep backup \
        accept {name}`";
    note unrecorded_check(why) = "warning: the swarm has not recorded this check: {why}";
    note store_gap(name, gap) = "warning: store {name}: {gap}";
    note incomplete_last_backup(stack, cause) = "warning: the last backup of stack {stack} is not complete: {cause}; \
        uploads continue while its nodes run";
    note incomplete_save(kind, name, error) = "warning: {kind} {name} cannot be saved completely: {error}";
    note former_key() = "warning: this is a former key; newer backups need the current one";
    note other_key() = "Some earlier backups need another key, and are left out.";
    note flawed_volume(volume, flaws) = "warning: in this backup of volume {volume}, {flaws}";
    note later_data(message) = "warning: this backup is of the later data: {message}";
    note unreadable_manifest(set, error) = "warning: cannot tell whether backup set {set} is complete: {error}";
    note lost_snapshots(count, name) = "warning: the target has lost {count} of its snapshots, such as {name}";
    note lost_newest(name, time) = "warning: {name} is lost; the newest remaining snapshot is from {time}";
    note omitted_images(images) = "note: the backup omits these images because no manager has them: {images}\nhint: \
        load them again, then create another backup";
    note failing_backups(target, error) = "warning: backups to {target} are enabled, but fail: {error}";
    note paused_backups(target) = "warning: this swarm is not backed up until you run `skep backup enable`; it writes \
        nothing to {target}, which this command did not name";
    note unknown_backups() = "warning: cannot tell if backups continue; run `skep backup status`";

    // The plan and the result of a restore, which replaces data only once the user has confirmed that.
    note kept_credentials() = "warning: credentials, workers' join tokens, lent keys and nodes that were revoked \
        after this backup are valid again\nhint: review `skep access ls`, `skep swarm token ls`, `skep node ls` and \
        `skep invite ls`, whose links are closed";
    note revoked_credentials() = "warning: the backup cannot tell what was revoked after it, so credentials and join \
        tokens are revoked, lent keys are suspended, invitations are closed, and workers wait for approval\nhint: \
        `skep node pending` lists the workers for `skep node approve`; create new credentials, or leave the swarm and \
        restore it with --keep-credentials";
    note unplaced_store(name, to, shared) = "warning: store {name} is newer than the restored state, and is not \
        restored; if its node is lost, run `skep store restore {name}{to} --as {shared}@NODE --key-file FILE --force`";
    note removed_later(what) = "warning: {what} is not restored: it was removed later, and has no backup";
    note thinned_backup(what, oldest) = "warning: {what} is not restored: the oldest backup that is kept for its \
        tenant is from {oldest}; `skep restore` gives that one or a later one";
    note still_revoked() = "note: credentials, tokens and invitations that were revoked later stay revoked";
    note volume_without_backup(name) = "warning: volume {name} has no backup; `skep problems` lists the tasks that \
        wait for it";
    note volume_not_in_state(name) = "warning: volume {name} is not restored, because it was removed or not backed up \
        at that time; `skep restore volume` gives its last backup";
    note data_of_later_tenant(name) = "warning: {name} is not restored: its tenant is newer than the state";
    note not_set_back(name, at) = "warning: {name} is not set back to {at}: a node that still has it keeps its newer \
        data; use `skep restore store --to` or `skep restore volume --to`";
    note outside_drill(names) = "warning: the drill does not cover {names}";
    note waits_for_node(item) = "warning: {item} is waiting for a node";
    note older_state(error, time) = "warning: {error}; using the state of {time}";
    note missing_image(name) = "warning: no image {name}";
    note unknown_losses(cause) = "warning: cannot tell whether the restore removes a route's protection: {cause}";
    note global_job_left_out(name) = "warning: global job {name} would run again, and is left out";
    note interrupted_restore() = "warning: an interrupted restore may have replaced some of the data that is kept";
    note unsaved_result(cause) = "warning: the stack is restored, but {cause}";
    note first_attempt_unsaved() = "warning: this restore cannot be undone: its first attempt saved nothing";
    note no_undo() = "warning: this restore cannot be undone: saving the present data needs continuous backups";
    note unsaved_volume(name) = "warning: volume {name} was not saved, because backups are disabled";
    note unreadable_state(time, error) = "warning: skipping the state of {time}: {error}";
    note unpinned_image(name, image) = "warning: service {name} had no digest, so it runs today's {image}";
    note abandoned(message) = "warning: {message}; the stack is restored without this backup";
    note later_store(name) = "warning: store {name} is newer, and keeps its data";
    note shared_volume(name, owner) = "warning: volume {name} keeps its data, which is also that of {owner} outside \
        this stack; `skep restore volume {name}` takes it back";
    note copy_not_restored(name, host) = "warning: volume {name} on {host} gets no backup from that time, and keeps \
        its data";
    note thinned_states(time, at) = "warning: the backups may no longer have every state between {time} and {at}; a \
        deploy in that time is not restored, although its data is";
    note without_backup(kind, name, fate) = "warning: {kind} {name} has no backup from that time; if it is gone, \
        {fate}";
    note ended_maintenance(route) = "warning: route {route} did not exist then, so its maintenance ends if it is \
        removed";

    // Other commands.
    /// Each database is exported as of one transaction, but two files can be from different moments.
    note volume_in_use(name) = "Warning: volume {name} is in use, so its files are read at different moments; each SQLite database is consistent";
    note removed_invitation(name) = "WARNING: removing invitation {name} ends its link for good.";
}
