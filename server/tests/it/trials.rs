//! A trial changes nothing real: not a server of the project, not a file of the user, and not the data of a node.

mod foreign_files;
mod isolation;
mod repeated_requests;
