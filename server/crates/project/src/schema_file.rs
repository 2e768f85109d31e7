//! The JSON Schema of `cleave.toml` in a project, where editors find it without a network.
//!
//! It is in the folder that git ignores. Each `cleave dev` writes it again, so it has the keys of the installed version.

use std::path::Path;

use cleave_common::command_error::Error;
use cleave_common::output_file::write_with_folders;
use cleave_config::JSON_SCHEMA;

use crate::DATA_FOLDER;

/// The start of a new `cleave.toml`.
pub const DIRECTIVE: &str = "#:schema ./.cleave/cleave.schema.json\n\n";

pub fn write(project: &Path) -> Result<(), Error> {
    write_with_folders(&project.join(DATA_FOLDER).join("cleave.schema.json"), JSON_SCHEMA)
}
