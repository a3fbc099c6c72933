//! A released function that no longer has any effect.

/// Does nothing: the kernel reclaims unused code pages by itself.
///
/// # Errors
/// None. The signature is kept for existing callers.
pub fn let_go_of_code() -> std::io::Result<()> {
    Ok(())
}
