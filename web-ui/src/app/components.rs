//! UI components that several pages use. Only `activity` and `lab_deployment` fetch data themselves.

pub mod activity;
pub mod async_state;
pub mod badges;
pub mod confirm;
pub mod controls;
pub mod deleted_handler;
pub mod event_log;
pub mod external_edges;
pub mod first_handler;
pub mod form;
pub mod hold;
pub mod lab_deployment;
pub mod log_lines;
pub mod menu;
pub mod next_steps;
pub mod period_fields;
pub mod prose;
pub mod report_frame;
pub mod step_list;
pub mod table;
pub mod text_field;
pub mod value;
