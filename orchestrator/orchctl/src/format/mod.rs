//! Text as docker prints it: templates, tables, and amounts for people. Pure.

mod json;
mod list;
mod table;
mod tone;
mod units;

pub use json::indent;
pub use list::{Column, Line, Listing, Row};
pub use orch_template::{Data, Template, TemplateError, go_time, render, render_whole};
pub use table::{align, align_to};
pub use tone::{Tone, paint_table};
pub use units::{bytes_size, decimal_size, human_duration};
