//! The credential of a provisioner, which creates, suspends and removes tenants from templates.
//!
//! [`Role`](crate::Role) cannot gain a variant, so this is stored as a viewer of the stack
//! `@provisioner[:TEMPLATE,...]`. No stack has such a name, so code that does not know this form
//! takes it for the weakest credential there is.

const STACK: &str = "@provisioner";

/// The rights of a provisioner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provisioner {
    /// The templates that it may use; empty for all.
    pub templates: Vec<String>,
}

impl Provisioner {
    /// The name of its role in flags and output.
    pub const ROLE: &'static str = "provisioner";

    /// A provisioner for these templates, or for all if there are none.
    pub fn new(templates: Vec<String>) -> Self {
        Self { templates }
    }

    /// Decodes the stack of a credential.
    pub fn of(stack: &str) -> Option<Self> {
        match stack.strip_prefix(STACK)? {
            "" => Some(Self::new(Vec::new())),
            rest => Some(Self::new(rest.strip_prefix(':')?.split(',').map(Into::into).collect())),
        }
    }

    /// The stack of its credential.
    pub fn stack(&self) -> String {
        match self.templates.as_slice() {
            [] => STACK.to_owned(),
            templates => format!("{STACK}:{}", templates.join(",")),
        }
    }

    /// Whether it manages the tenants of `template`, which is empty for a tenant without one.
    pub fn allows(&self, template: &str) -> bool {
        !template.is_empty()
            && (self.templates.is_empty() || self.templates.iter().any(|own| own == template))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        for (stack, allowed) in [
            ("@provisioner", [false, true, true]),
            ("@provisioner:a,b", [false, true, false]),
            ("@provisioner:", [false, false, false]),
        ] {
            let provisioner = Provisioner::of(stack).unwrap();
            assert_eq!(provisioner.stack(), stack);
            assert_eq!(["", "a", "c"].map(|template| provisioner.allows(template)), allowed);
        }
        assert_eq!(["provisioner", "@provisioners"].map(Provisioner::of), [None, None]);
    }
}
