//! An image that was built for a deploy belongs to that stack, although others use its tag too.
//!
//! | a deploy or a service's update names a tag whose image was built for | the service gets |
//! |---|---|
//! | this stack or none | that image |
//! | another stack | the image that this stack runs under the tag, with a note |
//! | ... and this stack runs none | nothing: it is a danger, because the image may be of another project |

use skep_api::{Danger, Digest, Image, Note, ServiceSpec};

use super::members;
use crate::state::{BuiltImage, Change, View, warnings};
use crate::write::tenant_data::{pinned_digest, tagged};

/// Records that `name` was loaded as `digest` for `stack`, or for every stack if that is empty.
/// `scope` is the stack to which the caller is limited. Also returns the name with that digest.
pub fn admit_build(
    view: &View,
    scope: Option<&str>,
    stack: &str,
    (name, digest): (&str, Digest),
) -> (Vec<Change>, String) {
    let name = tagged(name);
    let is_own = |owner: &str| scope.is_none_or(|scope| view.is_in_scope(scope, owner));
    let stale = view.all::<BuiltImage>().filter(|(other, _)| {
        view.image_named(other).is_none()
            && view.record_meta::<BuiltImage>(other).is_some_and(|it| is_own(&it.stack))
    });
    let mut changes = Vec::from_iter(stale.filter_map(|it| view.remove_record::<BuiltImage>(it.0)));
    let record = BuiltImage { stack: stack.to_owned(), digest: digest.to_string() };
    match view.image_named(&name).filter(|it| it.info.digest == digest && is_own(&it.meta.stack)) {
        // The stack has taken over an administrator's name, whose record is of an earlier digest.
        _ if view.record_meta::<BuiltImage>(&name).is_some_and(|it| !is_own(&it.stack)) => {}
        Some(_) if stack.is_empty() => changes.extend(view.remove_record::<BuiltImage>(&name)),
        Some(image) if view.get(&name) != Some(&record) => {
            changes.push(view.put_record(&name, &image.meta.stack, &record));
        }
        _ => {}
    }
    (changes, format!("{name}@{digest}"))
}

/// Applies the table to a service that `stack` deploys or updates, and returns its note or danger.
pub fn keep_own_build(
    view: &View,
    scope: Option<&str>,
    stack: &str,
    spec: &mut ServiceSpec,
) -> Option<Result<Note, Danger>> {
    let stated = &spec.task.component.image;
    let listed = view.image_named(&tagged(stated)).filter(|_| !stated.contains('@'))?;
    let Image { name, info, meta, .. } = listed;
    let is_local = |_: &&BuiltImage| view.pushed_images().all(|it| it.name != *name);
    let built = view.get::<BuiltImage>(name).filter(is_local)?;
    let is_shared = view.tenant_of_stack(stack).is_some() && !view.is_in_scope(stack, &meta.stack);
    if built.stack == stack || built.digest != info.digest.to_string() || is_shared {
        return None;
    }
    let owner = match scope.is_none_or(|scope| view.is_in_scope(scope, &built.stack)) {
        true => format!("stack {}", built.stack),
        false => "another stack".to_owned(),
    };
    let users = members(view, stack).map(|it| (it.spec.name == spec.name, &it.spec.task.component));
    let users = users.filter(|(_, it)| it.image.contains('@') && tagged(&it.image) == *name);
    let Some((_, own)) = users.max_by_key(|(is_same, _)| *is_same) else {
        return Some(Err(warnings::image_of_other_stack(name, owner, info.digest)));
    };
    spec.task.component.image.clone_from(&own.image);
    (pinned_digest(&own.image) != Some(info.digest))
        .then(|| Ok(warnings::own_build_kept(name, owner, stack, info.digest)))
}
