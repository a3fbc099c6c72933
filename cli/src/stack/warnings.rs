//! The warnings of the commands for stacks and builds.

skep_api::warnings! {
    note unused_build_key(key) = "Ignoring {key}: builds use only `context`, `dockerfile`, `target` and `args`";
    note docker_build_key(key, service) = "Ignoring build.{key} of service {service}: it applies only to Docker's builder";
    /// The service runs another's image with its own command, as the file states it.
    note unplanned_command(error) = "Warning: {error}";
    note missing_imports(tag, names, advice) = "Warning: {tag} imports {names}, which Skep does not provide; {advice}";
    note trial_image_stays(name, reason) = "Warning: the temporary image {name} stays: {reason}";
    note missing_output(path) = "Warning: {path} is missing, so the build must create it";
    note pages_unchecked(reason) = "The front page was not checked: {reason}";
    note page_unchecked(service, reason) = "The front page of {service} was not checked: {reason}";
    note page_lacks_files(service, path, details) = "Warning: {service} runs, but its page {path} lacks styles or scripts\n{details}";
    note page_fails(service, path, status, details) = "Warning: {service} runs, but `GET {path}` returns {status}\n{details}";
    note migrations_unchecked(service, command) = "The migrations of {service} were not checked: `{command}` gave no list";
    note unapplied_migrations(service, count, apps, context) = "Warning: the database of {service} lacks migrations: {count} of {apps}\n  \
        To apply them: skep{context} service run {service} python manage.py migrate\n  \
        To apply them at each deploy, add `release: python manage.py migrate` to a Procfile";
}
