//! Hosting tenants without an administrator's attention: templates, provisioners, invitations,
//! shared images, and the automatic deletion of tenants and stacks.

mod deletion;
mod invitation;
mod loan;
mod shared_images;
mod template;
#[cfg(test)]
mod tests;
mod update;
mod visitor;

pub use self::deletion::{Deletion, Expiry};
pub use self::invitation::{VISITOR_NAME_BYTES_MAX, VISITOR_NAME_RULE, check_visitor_name};
pub use self::loan::balance::{ApiFormat, Balance};
pub use self::shared_images::admit_share_image;
pub(crate) use self::template::check_provisioner;
pub use self::template::check_provisioner_request;
pub use self::update::{InvitationUpdate, LinkChange, UpdateReport};
pub use self::visitor::last_error;
pub use crate::state::{Invitation, Starter, TenantTemplate};
pub use crate::state::{Loan, Visitor};

/// Such as `1 visitor`.
fn count_visitors(count: usize) -> String {
    format!("{count} visitor{}", if count == 1 { "" } else { "s" })
}

/// The setting for the time from a tenant's expiry to its deletion.
pub(crate) const DELETE_AFTER: &str = "delete-after";
