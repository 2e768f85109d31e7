//! Reads the environment variables that a file names with `env:NAME`.
//!
//! An error never has the name, because people write the secret itself in its place. The caller names the key instead.

use std::env::{self, VarError};

use cleave_protocol::{InvalidInput, invalid, suggest};

/// Returns the value of a variable. The reason of an error calls the variable "it", and names a similar one that is set.
pub fn read(name: &str) -> Result<String, InvalidInput> {
    env::var(name).map_err(|error| match error {
        VarError::NotPresent => {
            let names: Vec<String> = env::vars_os()
                .filter_map(|(name, _)| name.into_string().ok())
                .collect();
            not_set(name, &names)
        }
        VarError::NotUnicode(_) => invalid!("it is not text in UTF-8; set it again"),
    })
}

fn not_set(name: &str, names: &[String]) -> InvalidInput {
    let nearest = |name: &str| suggest(name, names.iter().map(String::as_str));
    let reason = "it is not set; correct its name, or set it and start Cleave again";

    match nearest(name).or_else(|| nearest(&name.to_uppercase())) {
        Some(nearest) => invalid!("{reason}; did you mean `{nearest}`?"),
        None => reason.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_only_a_variable_that_exists() {
        let names = ["HOME", "SHOP_API_KEY"].map(String::from);
        for typo in ["SHOP_APIKEY", "shop_api_key"] {
            let reason = not_set(typo, &names).reason;
            assert!(reason.ends_with("did you mean `SHOP_API_KEY`?"), "{reason}");
        }

        let reason = not_set("hunter2", &names).reason;
        assert!(!reason.contains('`') && !reason.contains("hunter2"), "{reason}");
    }
}
