//! The layout, components and assets that all pages share.
//!
//! A handler loads its model and returns `Page::new(&session, Section::Topics, "Topics").render(body)`. The
//! body is a sequence of [`card`]s, [`tiles`] and `div.columns`. A list is a [`filter_box`], followed by a
//! [`live`] region with a card that holds a [`Table`] and a [`pager`]. Text from the cluster goes through
//! [`name`] or [`link`], which keep it from breaking the layout.
//!
//! # Classes
//!
//! | class | use |
//! |---|---|
//! | `columns`, `stack`, `row`, `toolbar` | a responsive grid; a column; a wrapping row; a row above a list |
//! | `padded` | the content of a card, unless it is a table |
//! | `num`, `wrap`, `badges`, `end` | a cell with a number; with long text; with badges; with buttons |
//! | `muted`, `small`, `mono`, `sr-only` | text styles |
//! | `button`, with `primary`, `danger` or `small` | a button or a link that looks like one |
//! | `write` | an element that is hidden in read-only mode, like every `data-api` element |
//!
//! # The script
//!
//! Pages declare behavior in attributes, which [`Action`] and [`FormDialog`] write.
//!
//! | attribute | effect |
//! |---|---|
//! | `data-live`, with an `id` | updates the element from the page's URL every 5 s, and after a change |
//! | `data-api="METHOD URL"` | sends a form's fields, or a button's `data-body`, as JSON |
//! | `data-confirm`, `data-confirm-name` | opens a confirmation, and adds `confirm=NAME` to the URL's query |
//! | `data-confirm-details="URL"` | shows the `lines` of that JSON response in the confirmation |
//! | `data-done`, `data-then` | shows a message after success; opens a URL instead of refreshing |
//! | `data-type` on a field | `number`, `json`, `list` (commas or lines) or `pairs` (`key=value` lines) |
//! | `data-type="entries"` | sends `name=value` lines as a list, which keeps their order and repeated names |
//! | `data-keep-empty` on a field | sends an empty value, which is otherwise omitted |
//! | `data-when="field=a,b"` | shows and sends a part of a form only for these values of a field |
//! | `data-open="ID"`, `data-fill` | opens a dialog, and sets its fields from a JSON object |
//! | `data-copy="TEXT"` | copies to the clipboard |
//! | `data-instant="MILLIS"` | shows a `datetime-local` field in local time, and submits it in UTC |
//! | `data-outdates="ID"` on a form | hides that element as soon as a field changes |
//! | `data-sort="PARAMETER"` on a link | applies that parameter of its URL to the live regions |
//! | `data-filter` on a GET form | applies its fields to the URL and the live regions on each input |
//!
//! A checkbox is sent as a boolean, and a field `a[b]` as `{"a": {"b": ..}}`. `{field}` in a form's URL,
//! `data-then`, `data-done` or `data-confirm-name` stands for that field's value. After success, the element
//! emits the event `ottla:done` with the response as its `detail`. A page's own script is a row of the table
//! in `view/assets.rs`, is loaded with [`Page::script`], and can call `ottla.api`, `ottla.toast`,
//! `ottla.refresh` and `ottla.localize`.

mod assets;
mod chart;
mod components;
mod errors;
pub mod format;
mod forms;
mod icons;
mod layout;
mod list;
mod table;

pub use assets::routes;
pub use chart::{Chart, Unit};
pub use components::{
    Tone, badge, card, card_with, command, empty_state, facts, link, live, meter, name, notice, prose, stale,
    tabs, text, tile, tiles, unavailable,
};
pub use errors::error_pages;
pub(crate) use errors::not_found;
pub use forms::{Action, Confirmation, FormDialog, field, open_button};
pub use icons::Icon;
pub(crate) use layout::sentence;
pub use layout::{LoginForm, Page, Section, login_page};
pub use list::{ListParams, Paged, encode, filter_box, filter_box_with, group_url, pager, topic_url};
pub use table::{Magnitude, Table};
