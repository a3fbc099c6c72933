//! Closes the handles that a guest still holds at the end of a request, such as its standard output.
//!
//! Wasmtime's own table still has them, and the host cannot remove them there. Their places in the host's table are
//! therefore never used again, and a later request that guesses such a number traps.

use wasmtime::component::{Resource, ResourceTable, ResourceTableError};
use wasmtime::{Result, bail, ensure};

/// How many closed handles an instance may collect. Each makes later searches longer.
const CLOSED_MAX: usize = 512;

/// Takes the place of a closed handle.
struct Closed;

/// Closes all handles, and returns the new number of `closed` ones. After an error, the table must be dropped.
pub(crate) fn close_all(table: &mut ResourceTable, mut closed: usize) -> Result<usize> {
    let all = table.iter_mut().count();
    ensure!(all <= CLOSED_MAX, "it has kept too many handles");
    #[cfg(test)]
    let all = all - super::tests::omitted_handles(all - closed);
    table.set_max_capacity(table.max_capacity().saturating_add(all - closed));
    // A parent can only be closed in a pass after its children.
    while closed < all {
        let (before, mut unseen) = (closed, all - closed);
        for key in 0..=u32::MAX {
            if unseen == 0 {
                break;
            }
            if table.get_any_mut(key).is_ok_and(|entry| !entry.is::<Closed>()) {
                unseen -= 1;
                closed += usize::from(close(table, key)?);
            }
        }
        ensure!(closed > before, "its handles depend on each other");
    }
    Ok(closed)
}

/// Returns false if it still has children.
fn close(table: &mut ResourceTable, key: u32) -> Result<bool> {
    // The table drops an entry of any type, and then reports the difference.
    if matches!(
        table.delete(Resource::<Closed>::new_own(key)),
        Err(ResourceTableError::HasChildren)
    ) {
        return Ok(false);
    }
    match table.push(Closed)?.rep() {
        reused if reused == key => Ok(true),
        _ => bail!("the table did not reuse the place of a handle"),
    }
}
