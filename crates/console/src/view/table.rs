//! Tables that sort by their columns.
//!
//! The order is a parameter of the page's URL, such as `sort=-size_bytes`, and the node sorts before it
//! selects a page. The order therefore covers all rows, and survives refreshes, filters and paging.

use std::cmp::Ordering;

use maud::{Markup, Render, html};

use super::{ListParams, Paged, Tone, notice, prose, sentence};
use crate::HttpError;

/// The columns of a table whose rows are `T`. Each has a label, and a name for the URL. If the JSON API has
/// the value, the name is that of its field.
#[must_use]
pub struct Table<'a, T> {
    parameter: &'static str,
    default_order: &'static str,
    columns: Vec<Column<'a, T>>,
}

/// A number that a column is sorted by.
pub trait Magnitude {
    /// Returns the number, or `None` if it is unknown.
    fn magnitude(self) -> Option<f64>;
}

struct Column<'a, T> {
    label: &'static str,
    name: &'static str,
    class: Option<&'static str>,
    /// `true` if the first click puts the largest value first.
    starts_descending: bool,
    key: Option<KeyFn<'a, T>>,
}

type KeyFn<'a, T> = Box<dyn Fn(&T) -> Option<Key<'_>> + Send + Sync + 'a>;

/// The value of a cell. It is never NaN.
#[derive(PartialEq, PartialOrd)]
enum Key<'a> {
    Number(f64),
    Text(&'a str),
}

impl<'a, T: 'a> Table<'a, T> {
    /// Starts a table. `default_order` is a value of the parameter `sort`, or empty to keep the rows' order.
    pub fn new(default_order: &'static str) -> Self {
        Self { parameter: "sort", default_order, columns: Vec::new() }
    }

    /// Uses another parameter than `sort`. Each further table of a page needs its own.
    pub fn parameter(self, parameter: &'static str) -> Self {
        Self { parameter, ..self }
    }

    /// Adds a column of text. An empty text is unknown.
    pub fn text(
        self,
        label: &'static str,
        name: &'static str,
        text: impl Fn(&T) -> &str + Send + Sync + 'a,
    ) -> Self {
        self.sortable(label, name, None, false, move |row| {
            Some(text(row)).filter(|text| !text.is_empty()).map(Key::Text)
        })
    }

    /// Adds a column of text in which numbers are sorted by their value, such as the values of configs.
    pub fn mixed(
        self,
        label: &'static str,
        name: &'static str,
        text: impl Fn(&T) -> &str + Send + Sync + 'a,
    ) -> Self {
        self.sortable(label, name, None, false, move |row| {
            let text = Some(text(row)).filter(|text| !text.is_empty())?;
            Some(text.parse::<f64>().ok().magnitude().map_or(Key::Text(text), Key::Number))
        })
    }

    /// Adds a column of `td.num` cells.
    pub fn number<N: Magnitude>(
        self,
        label: &'static str,
        name: &'static str,
        number: impl Fn(&T) -> N + Send + Sync + 'a,
    ) -> Self {
        self.sortable(label, name, Some("num"), true, move |row| number(row).magnitude().map(Key::Number))
    }

    /// Adds a left-aligned column that starts with its highest rank: the worst state, or the latest time.
    pub fn ranked<N: Magnitude>(
        self,
        label: &'static str,
        name: &'static str,
        rank: impl Fn(&T) -> N + Send + Sync + 'a,
    ) -> Self {
        self.sortable(label, name, None, true, move |row| rank(row).magnitude().map(Key::Number))
    }

    /// Adds a left-aligned column that starts with its lowest number: an id, or an index.
    pub fn index<N: Magnitude>(
        self,
        label: &'static str,
        name: &'static str,
        index: impl Fn(&T) -> N + Send + Sync + 'a,
    ) -> Self {
        self.sortable(label, name, None, false, move |row| index(row).magnitude().map(Key::Number))
    }

    /// Adds a column without values, such as one of links.
    pub fn unsorted(mut self, label: &'static str) -> Self {
        self.columns.push(Column { label, name: "", class: None, starts_descending: false, key: None });
        self
    }

    /// Adds a column of buttons in `td.end` cells, which are hidden in read-only mode if they are `.write`.
    pub fn actions(mut self) -> Self {
        let class = Some("end");
        self.columns.push(Column { label: "Actions", name: "", class, starts_descending: false, key: None });
        self
    }

    /// Sorts `rows`. Unknown values are last in both directions, and equal rows keep their order.
    ///
    /// Errors: status 400 if the parameter names no column.
    pub fn sort(&self, params: &ListParams, rows: Vec<T>) -> Result<Vec<T>, HttpError> {
        let indexes = self.sorted_indexes(params, &rows)?;
        let mut rows: Vec<_> = rows.into_iter().map(Some).collect();
        Ok(indexes.into_iter().filter_map(|index| rows[index].take()).collect())
    }

    /// Sorts all `rows` of a list, and selects the page. Errors: those of [`Self::sort`].
    pub fn select(&self, params: &ListParams, rows: Vec<T>) -> Result<Paged<T>, HttpError> {
        let total = rows.len();
        Ok(params.select(self.sort(params, rows)?, total))
    }

    /// Returns the table around `tr` elements that are already sorted. It scrolls sideways if it is too wide.
    pub fn render(&self, params: &ListParams, rows: impl Render) -> Markup {
        html! {
            div.scroll {
                table {
                    thead { tr { @for column in &self.columns { (self.heading(params, column)) } } }
                    tbody { (rows) }
                }
            }
        }
    }

    /// Sorts and renders a table without pages. `row` returns one `tr` element.
    pub fn show(&self, params: &ListParams, rows: &[T], row: impl Fn(&T) -> Markup) -> Markup {
        let (indexes, error) = match self.sorted_indexes(params, rows) {
            Ok(indexes) => (indexes, None),
            Err(error) => ((0..rows.len()).collect(), Some(error)),
        };
        html! {
            @if let Some(error) = error {
                div.padded { (notice(Tone::Warning, prose(&sentence(&error.message)))) }
            }
            (self.render(params, html! { @for index in indexes { (row(&rows[index])) } }))
        }
    }

    fn sortable(
        mut self,
        label: &'static str,
        name: &'static str,
        class: Option<&'static str>,
        starts_descending: bool,
        key: impl Fn(&T) -> Option<Key<'_>> + Send + Sync + 'a,
    ) -> Self {
        self.columns.push(Column { label, name, class, starts_descending, key: Some(Box::new(key)) });
        self
    }

    /// Returns the name of the column to sort by, and `true` for a descending order.
    fn order<'p>(&self, params: &'p ListParams) -> (&'p str, bool) {
        let requested = params.get(self.parameter);
        let order = if requested.is_empty() { self.default_order } else { requested };
        order.strip_prefix('-').map_or((order, false), |name| (name, true))
    }

    fn sorted_indexes(&self, params: &ListParams, rows: &[T]) -> Result<Vec<usize>, HttpError> {
        let (name, is_descending) = self.order(params);
        if name.is_empty() && !is_descending {
            return Ok((0..rows.len()).collect());
        }

        let column = self.columns.iter().find(|column| column.name == name);
        let Some(key) = column.and_then(|column| column.key.as_ref()) else {
            let names: Vec<_> =
                self.columns.iter().map(|column| column.name).filter(|name| !name.is_empty()).collect();
            return Err(HttpError::bad_request(format!(
                "`{}` must be one of {}, with a leading - for a descending order",
                self.parameter,
                names.join(", ")
            )));
        };

        let keys: Vec<_> = rows.iter().map(key).collect();
        Ok(indexes_by_key(&keys, is_descending))
    }

    fn heading(&self, params: &ListParams, column: &Column<'a, T>) -> Markup {
        let (name, is_descending) = self.order(params);
        let is_current = column.key.is_some() && column.name == name;
        let direction = is_current.then_some(if is_descending { "descending" } else { "ascending" });

        // A click on the current column reverses its order.
        let next_is_descending = if is_current { !is_descending } else { column.starts_descending };
        let next = format!("{}{}", if next_is_descending { "-" } else { "" }, column.name);

        html! {
            th class=[column.class] scope="col" aria-sort=[direction] {
                @if column.key.is_some() {
                    a href=(params.url_with(self.parameter, &next)) data-sort=(self.parameter) {
                        (column.label)
                    }
                } @else {
                    span.sr-only[column.class == Some("end")] { (column.label) }
                }
            }
        }
    }
}

/// Returns the indexes of `keys` in their order. It is not generic, so that all tables share one sort's code.
fn indexes_by_key(keys: &[Option<Key<'_>>], is_descending: bool) -> Vec<usize> {
    let mut indexes: Vec<_> = (0..keys.len()).collect();
    indexes.sort_by(|a, b| match (&keys[*a], &keys[*b]) {
        (Some(a), Some(b)) => {
            let ordering = a.partial_cmp(b).unwrap_or(Ordering::Equal);
            if is_descending { ordering.reverse() } else { ordering }
        }
        (a, b) => a.is_none().cmp(&b.is_none()),
    });
    indexes
}

macro_rules! magnitudes {
    ($($number:ty),*) => {$(
        impl Magnitude for $number {
            #[allow(clippy::cast_lossless, reason = "only some of the types convert without a loss")]
            fn magnitude(self) -> Option<f64> {
                Some(self as f64)
            }
        }
    )*};
}

magnitudes!(u8, i32, u32, i64, u64, usize);

impl Magnitude for f64 {
    fn magnitude(self) -> Option<f64> {
        if self.is_nan() { None } else { Some(self) }
    }
}

impl<N: Magnitude> Magnitude for Option<N> {
    fn magnitude(self) -> Option<f64> {
        self?.magnitude()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (&'static str, Option<f64>);

    fn check(query: &str) -> Result<String, String> {
        let params = ListParams::parse(&format!("/?{query}").parse().unwrap()).unwrap();
        let table =
            Table::<Row>::new("name").mixed("Name", "name", |it| it.0).number("Size", "size", |it| it.1);
        let rows =
            vec![("b", None), ("10", Some(9.0)), ("a", Some(10.0)), ("9", Some(9.0)), ("c", Some(f64::NAN))];
        let page = table.actions().select(&params, rows).map_err(|error| error.message)?;
        Ok(page.items.iter().map(|it| it.0).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn rows_are_sorted_by_value_before_paging_and_unknown_values_are_last() {
        assert_eq!(check("").unwrap(), "9 10 a b c");
        assert_eq!(check("sort=size").unwrap(), "10 9 a b c");
        assert_eq!(check("sort=-size").unwrap(), "a 10 9 b c");
        assert_eq!(check("sort=-name&limit=2&page=2").unwrap(), "a 10");
    }

    #[test]
    fn unknown_column_is_rejected() {
        for query in ["sort=color", "sort=-", "sort=--size"] {
            assert!(check(query).unwrap_err().contains("must be one of name, size,"), "{query}");
        }
    }
}
