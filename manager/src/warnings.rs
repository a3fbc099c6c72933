//! The warnings of a manager's calls that are not part of a decision of the core.

skep_api::warnings! {
    // Dangers.
    danger starter_secrets(names) = "visitors can read the starter's secrets: {names}",
        fix "remove them, also a `.env` file, and lend an API key with `skep invite create --upstream` instead";

    // Images and services.
    note missing_bind(cause) = "{cause}";
    note unresolved_defaults(image) = "image {image} was not resolved, so a HEALTHCHECK or VOLUME in it does not apply";
    note autoscaled_replicas() = "autoscaling overrides the replica count: change `min` and `max` in the label \
        skep.autoscale";
    note planned_expiry(when) = "the expiry would be set to {when}";
    note expiry(stack, date) = "stack {stack} will be removed at {date}; to keep it, deploy with `--expires never`";
    note same_content() = "nothing changed: the content is the same";
    note outdated_file(stack, kind, reason) = "if the compose file of {stack} has this {kind}, change it there \
        too{reason}";
    note suspended_tenant(name) = "tenant {name} is suspended, so nothing starts until it is resumed";
    note more_access(image, more) = "image {image} needs more access than the previous image: {more}";
    note unreadable_image(image, cause) = "image {image}: {cause}";
    note unresolved(image, consequence) = "image {image} could not be accessed on a registry to record its digest. \
        {consequence}";
    note unapplied_default(service, reason) = "service {service}: the image's {reason}";
    note unavailable_image(image, cause) = "image {image} cannot be downloaded: {cause}";
    note unsent_login(service, image) = "the login of service {service} is for another registry, and is not sent for \
        {image}; if that image needs one, log in and pass --with-registry-auth";
    note kept_parts(service) = "service {service} keeps its parts until it gets another image";
    note site_with_files(service) = "service {service}: a static site neither reads nor serves secrets and configs. \
        Remove them from the service, and put public files into the site's directory.";

    // Tenants, invitations and the editor.
    note unreported_usage() = "some nodes did not report their usage in time";
    note starter_without_route() = "the starter gets no route; add `x-skep: {{routes: [\"${{SKEP_TENANT_HOST}}\"]}}` \
        to its main service";
    note visitors_without_shell(message, fix) = "visitors cannot use Shell, because {message}; {fix}";
    note private_files(names) = "private files were not copied: {names}";

    // Backups and stores.
    note unfinished_update(name) = "the update of service {name} was not over, so it gets the version before that";
    note unfinished_restore(stack) = "stack {stack} was being restored at that time, so its data may not fit its code";
    note new_backup_set(fate, set, target) = "backups start again in a new set; {fate} set {set} in {target}";
    /// The removal is refused with this text, unless it is forced.
    note unsaved_writes(store, cause) = "the backup of store {store} may lack its last writes: {cause}";
}
