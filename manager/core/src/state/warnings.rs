//! Every warning of the managers' decisions. `skep_api::Note` and `skep_api::Danger` define the classes.

skep_api::warnings! {
    // Dangers that a write introduces. Admission refuses them, except in a rollback or a restore.
    danger emptied_variable(service, variable) = "service {service}: this change removes the value of the variable \
        {variable}",
        fix "set the variable that {variable} is read from, in your shell or in `.env`, or remove {variable} from the file";
    danger unset_variables(stack, names) = "the last deploy of stack {stack} had these inputs, and this one lacks them: {names}",
        fix "deploy from the same shell and directory, or state what you now want: each variable's value, the files \
        with -c, or the dialect with --compat";
    danger image_of_other_stack(name, owner, digest) = "image {name} was built for {owner}",
        fix "deploy with --build or --images-from, or name that build as {name}@{digest}";
    danger moved_bind(service, new, old, target) = "service {service}: this change mounts {new} instead of {old} at \
        {target}; no file is copied",
        fix "deploy from the earlier directory, or move the mount first with `service update --mount-add`";
    danger blobs_of_old_name(service, place, new, remedy) = "service {service}: this change leaves its blobs in \
        {place}, and starts {new} without them",
        fix "after a rename, {remedy}";
    danger revealed_credentials(service, path) = "service {service} can now read its bucket's credentials at {path}",
        fix "remove that secret from the service";
    danger split_store(store, here, first, there, second) = "store {store} is not shared: its keys are {here} for \
        {first} and {there} for {second}",
        fix "list the store with the same `url` in both in one deploy, or give one store another name";
    danger hidden_keys(store, old, service, new) = "the keys of store {store} are {old}, and {service} would look for \
        them {new}; no key is copied",
        fix "leave its `url` as it was, or give the new store another name";
    danger open_route(service, other, route) = "service {service}: route {other} serves the paths of route {route} \
        without its `basic_auth` or `allow_from`",
        fix "protect both routes, or give the open one a `redirect_to`";
    danger traefik_protection(service, router) = "service {service}: Traefik labels have no effect, so an open route \
        serves what its router {router} protects",
        fix "give that route `basic_auth` or `allow_from`, or remove the router's labels";
    danger served_secret(service, kind, path, directory, component) = "service {service}: the {kind} at `{path}` lies \
        inside `{directory}`, which holds files of component `{component}`. If that directory is served, visitors can \
        download the {kind}'s content",
        fix "in `expose_files`, name the paths that the component needs, as `{component}:PATH`";
    danger unprovided_imports(service, imports) = "service {service} imports what neither Skep nor its image \
        provides, so it fails at the first call: {imports}",
        fix "compose it with a component that exports those, for example in the option `libraries`";
    danger no_model_server(service) = "service {service} has `ai_models` but no option `llm`, so every call of a \
        model fails",
        fix "name an OpenAI-compatible endpoint in `x-skep.llm`";
    danger deleted_saves(stack) = "the editor's saves of stack {stack} are deleted",
        fix "keep the stack in `--stacks` until its owner has downloaded the code";

    // Losses that the user spelled out, that a rollback undoes, or that Docker's users expect.
    note loss(service, loss) = "service {service}: this change {loss}";
    note shared_password(service, route) = "service {service} shares route {route} and still asks for its password; \
        remove it there too";
    note ended_pins() = "removes it from pinned nodes too, and ends those pins";
    note route_loss(loss, host, path, until) = "{loss} of route {host}{path}{until}";
    note ended_maintenance(host, path) = "ends the maintenance of route {host}{path}";
    note removed_password(old) = "removes the password (`basic_auth: {old}`)";
    note replaced_password(old, new) = "replaces {old} with {new} as the `basic_auth`";
    note wider_address_list(verb) = "{verb} the address list (`allow_from`)";
    note removed_rate_limit() = "removes the `rate_limit`";
    note removed_tls() = "turns off the `tls`";
    note removed_middleware(name) = "removes the middleware {name}";
    note earlier_secret(old, new) = "returns from secret {old} to the earlier value in {new}; if that has leaked, \
        replace it with `skep secret rotate`";
    note removed_secret(name) = "removes the secret {name}";
    note removed_value(name) = "removes the value of the variable {name}";
    note unused_volume(source) = "leaves {source} unused; its files stay";
    note replaced_mount(new, source, target) = "mounts {new} instead of {source} at {target}; no file is copied";
    note removed_mount(source, target) = "removes the mount of {source} at {target}; its files stay";
    note replaced_blobs(new, old) = "keeps its blobs in {new}; those in {old} are not copied";
    note unused_blobs(old) = "leaves its blobs in {old} unused";
    note ended_backups(name) = "ends the backups of volume {name}";
    note replaced_server(lost, new) = "replaces {lost} with {new} as the address of its external server";
    note removed_server(lost) = "stops using the external server at {lost}";
    note deleted_layers(verb, tasks) = "{verb} the files that {tasks} wrote outside its volumes (the writable layer); \
        to keep such files, mount a volume there";
    note cut_off_nodes(ways, noun, hosts, pronoun) = "breaks {ways} on the held {noun} {hosts}, which cannot reach \
        new tasks; upgrade {pronoun} first";
    note saves_roll_back(service) = "failed updates of service {service} now roll back";
    note replaced_save(name, saved) = "service {name}: this change replaces code that was saved in the browser \
        editor. To get the last save back, run `skep service update --image {saved} {name}` before you save again.";
    note ended_sessions(service, effect) = "service {service}: this change {effect}, so their queued messages are not \
        handled; the broker keeps them for up to 24 hours, for a rollback";
    note update_window(name, window) = "service {name}: each node keeps its version until the update window \
        ({window}); `skep node targets` lists those that wait";
    note placement(name, text) = "service {name}: {text}";
    note refused_restore(reason) = "warning: the restore would be refused: {reason}";

    // Settings that have no effect, or that keep a task waiting.
    note excluded_imports(service, imports) = "no node that meets the constraints of service {service} provides \
        {imports}. Calling one of them traps.";
    note device_not_offered(name, paths, flags) = "service {name}: no node offers {paths} yet; start one with \
        `--allow-device {flags}`";
    note tasks_lack_device(name, kind, nodes) = "service {name}: its tasks will stop on nodes that do not offer its \
        {kind}s ({nodes}); if a path is wrong, run `skep service rollback {name}`";
    note update_lacks_device(name, kind, nodes) = "service {name}: the update will wait at nodes that do not offer \
        its new {kind}s ({nodes}); offer them there, or exclude the nodes with a constraint";
    note device_not_shared(name, kind) = "service {name}: `start-first` is ignored, because two tasks cannot share a \
        {kind}";
    note health_script_without_shell(service) = "the health check of service {service} does not run, because the \
        swarm has no shell. Tasks get it once they restart after an administrator has run `skep image shell`";
    note missing_node_labels(service, nodes) = "service {service} cannot start on {nodes}; set labels with `skep node \
        update --label-add`";
    note rotated(kind, name, newer) = "{kind} {name} was rotated; the newer version is {newer}";
    note unchanged_network(network, subnet, keys, stack) = "network {network} already exists with subnet {subnet}, so \
        the change to `{keys}` is not applied: run `skep stack rm {stack}` and deploy again, or rename the network in \
        the file";
    note closed_port(port, nodes, remedy) = "port {port} can't be opened on {nodes}: run `{remedy}` there";
    note rotated_content(name, kept) = "secret {name} stays at {kept}, because a rotation has replaced the content in \
        its file; update the file, or return to that content with `skep secret rotate {name} FILE`";
    note backups_disabled(service) = "the volumes of service {service} are not backed up until an administrator runs \
        `skep backup enable`";
    note unfollowed_tag(service) = "service {service}: follow_tag has no effect, because its image is loaded or named \
        by digest";
    note any_host_gateway(service, host_gateway_name) = "service {service}: {host_gateway_name} is the machine of \
        whichever node gets its task; name the server's node with a constraint such as `node.hostname == NAME`";
    note unpinned(name, names) = "not pinned, because they are replicated or have not run on {name}: {names}";
    note unpinned_changes(host, names) = "unchanged, because they are not global services of {host} in both \
        revisions: {names}";
    note failed_revision(shown) = "{shown} failed when it was deployed";
    note own_build_kept(name, owner, stack, digest) = "image {name} was last built for {owner}, so stack {stack} \
        keeps its own; deploy with --build, or name that build as {name}@{digest}";
    note migration_stays(name) = "migration {name} is not rolled back";
    note migration_removed(name) = "migration {name} was removed, and does not run again";
    note later_service(name) = "service {name} was added later and stays; `skep service rm {name}` removes it";
    note default_network(name) = "network {name} was removed, and is created with default settings";
    note replicas_kept(name, replicas, had) = "service {name} keeps its replica count of {replicas}; `skep service \
        scale {name}={had}` restores the earlier one";
    note command_of_earlier_version(host, shown) = "the command uses the earlier version that node {host} has: {shown}";
    note command_without_volume(path) = "the command gets an empty volume at {path}, because only named volumes are \
        shared";
    note command_on_other_node(host, name) = "node {host} may have no data of {name}";
    note command_of_one_task(name, slot, host) = "{name} has several tasks; the command gets the local data of \
        {name}.{slot} on node {host}, and `--node` chooses another";
    note missing_imports(fact) = "{fact}. Calling one of them traps.";
    note failing_model_calls(service, components) = "service {service} has no option `llm`, so every call of a model \
        fails in these components: {components}";

    // Routes and files that are where the user put them.
    note unserved_routes(nodes_and_cause) = "{nodes_and_cause}";
    note open_port(service, route) = "service {service}: a published port serves the paths of route {route} without \
        its `basic_auth` or `allow_from`";
    note traefik_beside_routes(service) = "service {service}: Traefik labels have no effect, including their \
        middlewares; only its routes apply";
    note traefik_disabled(service) = "service {service}: Traefik labels have no effect";
    note traefik_without_routes(service, suggestion) = "service {service}: Traefik labels have no effect; to serve it \
        at a host name, use x-skep.routes{suggestion}";
    note of_service(service, note) = "service {service}: {note}";
    note exposure_without_app(label) = "label {label} has no effect, because the image is not a Spin app";
    note further_files() = "further warnings about its files are omitted";
    note unread_file(path) = "no component can open `{path}`, because each has files of its own, and no variable has \
        that name. If one needs the file, add `COMPONENT:{path}` to the option `expose_files`.";
    note unread_volume(path) = "no component can open the volume at `{path}`, because each has files of its own. If \
        one needs it, add `COMPONENT:{path}` to the option `expose_files`.";
    note served_file(kind, path, directory, owner) = "the {kind} at `{path}` lies inside `{directory}`, which holds \
        files of {owner}. If that directory is served, visitors can download the {kind}'s content. Keep the two in \
        separate directories.";
    note blobs_in_tmpfs(name, blobs_directory) = "service {name} cannot keep blobs in a tmpfs; mount a named volume \
        at {blobs_directory}";
    note blobs_in_anonymous_volume(name, blobs_directory) = "service {name} loses its blobs with each task; mount a \
        named volume at {blobs_directory}";
    note read_only_blobs(name) = "service {name} cannot write blobs, because `read_only` also applies to its volumes";
    note separate_blobs(name) = "service {name} has separate blobs on each node; to share them, name a bucket in the \
        option `blobs`, or constrain it to one node";

    // Data that stays where it is.
    note volume_elsewhere(name, slot, volumes, node, outcome) = "warning: {name}.{slot} has its volume {volumes} on \
        {node}: {outcome}";
    note not_rebalanced(name) = "warning: {name} is not rebalanced: its tasks stay with their volumes";
    note sole_stores(host, stores, fix) = "only node {host} holds the data of these stores: {stores}; they are \
        unavailable without it, and {fix}";
    note moving_volumes(volumes, host) = "these volumes move with their tasks: {volumes}; the tasks are stopped \
        during the copy, so keep {host} running and check `skep volume ls --all`";
    note sole_volumes(host, volumes, export, node) = "only node {host} holds the data of these volumes: {volumes}; \
        {export}restore one that has a backup with `skep restore volume NAME@{node} --node NODE`";
    note blocked_move(problem) = "{problem}";
    note sole_majority(host) = "the replicated stores have no majority without node {host}; add other nodes first, or \
        run `skep store recover` afterwards if one of their nodes is left";

    // Tenants and invitations, as their administrator has set them up.
    note stopped_by_policy(error) = "{error}; it is stopped until it or the policy is updated";
    note earlier_version_stopped(error) = "{error}; the tasks of its earlier version are stopped";
    note against_policy(error) = "{error}; update or remove the service";
    note not_adopted(name, users, stack) = "tenant {name} does not get {users}, because they are not in stack {stack}";
    note foreign_objects(service, tenant, names) = "service {service} of tenant {tenant} still uses {names} of \
        another owner; the tenant can read its logs, and cannot update it until you remove those from the service";
    note overlapping_domain(tenant, domain, users) = "tenant {tenant}: its domain {domain} overlaps {users}";
    note stack_of_tenant(stack, tenant) = "stack {stack} belongs to tenant {tenant}, who can change its services and \
        read its secrets";
    note image_of_tenant(image, tenant) = "image {image} belongs to tenant {tenant}";
    note over_quota(name, quota, used, limit) = "tenant {name} is over quota `{quota}`: {used} of {limit}";
    note unknown_node(name, node) = "tenant {name}: node {node} not found";
    note visitors_on_managers(names) = "visitors' tasks can run on a manager ({names}), which holds the swarm's keys \
        and secrets; keep them on workers with `--set constraints=node.role==worker`";
    note no_node_for_visitors() = "no active node may run the visitors' tasks, so they will wait";
    note no_tenant_domain() = "visitors get no host name and no HTTPS; run `skep swarm update --tenant-domain DOMAIN`";
    note no_wildcard() = "each visitor's host needs a certificate of its own, and public CAs limit those; get a \
        wildcard with `skep swarm update --acme-dns`";
    note tenants_left(room) = "the swarm has room for {room} more tenants at a time";
    note spent_total(total, name) = "the total of {total} requests to upstream {name} is spent, so every visitor is \
        refused; raise `total`";
    note budget_above_total(each, name, total) = "a visitor's budget of {each} requests to upstream {name} is above \
        the total of {total}, so one visitor can spend it all; raise `total`";
    note short_total(name, total, uses, each, needed) = "the total of upstream {name} is {total} requests; {uses} \
        visitors with {each} each would need {needed}";
    note earlier_visitors(visitors, name) = "this leaves out {visitors} of an earlier invitation named {name}";
    note closed_link(state, fix) = "the link admits no visitor, because it is {state}; {fix}";
}
