//! Filtered and paged lists, and the URLs of resources.

use axum::extract::{FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use maud::{Markup, Render, html};
use ottla_reports::report::FILTER_SIZE_MAX;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use super::{Icon, format};
use crate::HttpError;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1000;
const PAGE_MAX: usize = 1_000_000;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The query parameters `filter`, `page`, `limit` and `sort`. Handlers take it as an extractor, next to a
/// `Query` for their other parameters, which the links of a [`pager`] preserve.
#[derive(Clone, Debug)]
pub struct ListParams {
    /// Text that the items must contain.
    pub filter: String,
    /// The page's number, from 1.
    pub page: usize,
    /// Maximum number of items on a page, from 1 to 1,000.
    pub limit: usize,
    lowercase_filter: String,
    path: String,
    pairs: Vec<(String, String)>,
}

/// One page of a list, as the JSON API returns it.
#[derive(Clone, Debug, Serialize)]
pub struct Paged<T> {
    /// The items on the page.
    pub items: Vec<T>,
    /// Number of items that match the filter.
    pub total: usize,
    /// The page's number, from 1.
    pub page: usize,
    /// Maximum number of items on a page.
    pub limit: usize,
}

impl ListParams {
    /// Reads the parameters of a URL.
    ///
    /// Errors: status 400 if `page` or `limit` is out of range, or `filter` is too long.
    pub fn parse(uri: &Uri) -> Result<Self, HttpError> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| HttpError::bad_request(error.body_text()))?;

        let get = |key: &str| pairs.iter().find(|pair| pair.0 == key).map(|pair| pair.1.trim());
        let number = |key: &str, default: usize, max: usize| match get(key) {
            None | Some("") => Ok(default),
            Some(text) => {
                text.parse().ok().filter(|number| (1..=max).contains(number)).ok_or_else(|| {
                    HttpError::bad_request(format!("`{key}` must be a number from 1 to {max}"))
                })
            }
        };

        let page = number("page", 1, PAGE_MAX)?;
        let limit = number("limit", LIMIT_DEFAULT, LIMIT_MAX)?;
        let filter = get("filter").unwrap_or_default().to_owned();
        if filter.len() > FILTER_SIZE_MAX {
            return Err(HttpError::bad_request(format!("`filter` has at most {FILTER_SIZE_MAX} bytes")));
        }

        Ok(Self {
            lowercase_filter: filter.to_lowercase(),
            filter,
            page,
            limit,
            path: uri.path().to_owned(),
            pairs,
        })
    }

    /// Selects the first `limit` items of a list that has neither a filter nor a [`pager`].
    #[must_use]
    pub fn first(&self, limit: usize) -> Self {
        Self { filter: String::new(), lowercase_filter: String::new(), page: 1, limit, ..self.clone() }
    }

    /// Returns the value of any query parameter, which is empty if the URL lacks it.
    #[must_use]
    pub fn get(&self, key: &str) -> &str {
        self.pairs.iter().find(|pair| pair.0 == key).map_or("", |pair| pair.1.trim())
    }

    /// Returns the name of the column in the parameter `sort`, without its direction.
    #[must_use]
    pub fn sort_column(&self) -> &str {
        self.get("sort").trim_start_matches('-')
    }

    /// Rejects the parameter `sort` for a list with a fixed order, with status 400.
    pub fn reject_sort(&self) -> Result<(), HttpError> {
        match self.get("sort") {
            "" => Ok(()),
            _ => Err(HttpError::bad_request("this list has a fixed order; remove `sort`")),
        }
    }

    /// Returns the number of items before the page.
    #[must_use]
    pub fn offset(&self) -> usize {
        self.page.saturating_sub(1).saturating_mul(self.limit)
    }

    /// Returns the number of items up to the end of the page, which each node must return for a merge.
    #[must_use]
    pub fn end(&self) -> usize {
        self.offset().saturating_add(self.limit)
    }

    /// Returns `true` if `text` contains the filter, in any case.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        self.filter.is_empty() || text.to_lowercase().contains(&self.lowercase_filter)
    }

    /// Selects the page from a sorted list that starts at the first item. The whole list has `total` items.
    pub fn select<T>(&self, items: impl IntoIterator<Item = T>, total: usize) -> Paged<T> {
        let items = items.into_iter().skip(self.offset()).take(self.limit).collect();
        Paged { items, total, page: self.page, limit: self.limit }
    }

    /// Returns the current URL with one parameter replaced. Changing any parameter other than `page` returns
    /// to the first page.
    #[must_use]
    pub fn url_with(&self, key: &str, value: &str) -> String {
        let kept = self.pairs.iter().filter(|pair| pair.0 != key && pair.0 != "page");
        let kept: String = kept.map(|(key, value)| format!("{}={}&", encode(key), encode(value))).collect();
        format!("{}?{kept}{key}={}", self.path, encode(value))
    }
}

impl<S: Sync> FromRequestParts<S> for ListParams {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        Self::parse(&parts.uri)
    }
}

/// Returns the search field of a list. It belongs before the list's live region, and not in it.
#[must_use]
pub fn filter_box(params: &ListParams, placeholder: &str) -> Markup {
    filter_box_with(params, placeholder, "")
}

/// Returns the search field, followed by further controls such as a `select` or a `label.check`.
pub fn filter_box_with(params: &ListParams, placeholder: &str, controls: impl Render) -> Markup {
    html! {
        form.toolbar role="search" data-filter {
            label.search {
                (Icon::Search)
                input type="search" name="filter" value=(params.filter) placeholder=(placeholder)
                    aria-label=(placeholder) autocomplete="off" spellcheck="false";
                kbd aria-hidden="true" { "/" }
            }
            (controls)
        }
    }
}

/// Returns the footer of a card with a list of `total` items, or nothing if they fit on the first page.
#[must_use]
pub fn pager(params: &ListParams, total: usize) -> Markup {
    let last_page = total.div_ceil(params.limit.max(1)).max(1);
    let step = |label: &str, rel: &str, page: Option<usize>| match page {
        Some(page) => {
            html! { a.button.small rel=(rel) href=(params.url_with("page", &page.to_string())) { (label) } }
        }
        None => html! { span.button.small aria-disabled="true" { (label) } },
    };

    html! {
        @if last_page > 1 || params.page > 1 {
            nav.pager aria-label="Pages" {
                span.muted {
                    @if params.offset() < total {
                        (format::count(params.offset() + 1)) "–" (format::count(params.end().min(total)))
                        " of " (format::count(total))
                    } @else {
                        "The list ends before this page."
                    }
                }
                (step("Previous", "prev", (params.page > 1).then(|| last_page.min(params.page - 1))))
                (step("Next", "next", (params.page < last_page).then(|| params.page + 1)))
            }
        }
    }
}

/// Percent-encodes a path segment or a query parameter.
#[must_use]
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns the URL of a topic's page.
#[must_use]
pub fn topic_url(name: &str) -> String {
    format!("/topics/{}", encode(name))
}

/// Returns the URL of a group's page.
#[must_use]
pub fn group_url(id: &str) -> String {
    format!("/groups/view?id={}", encode(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<ListParams, HttpError> {
        ListParams::parse(&url.parse().unwrap())
    }

    #[test]
    fn links_keep_other_parameters_and_restart_at_the_first_page() {
        let params = parse("/groups/view?id=a%2F%26&page=3&limit=2").unwrap();
        assert_eq!(params.select(0..9, 9).items, [4, 5]);
        assert_eq!(params.url_with("page", "4"), "/groups/view?id=a%2F%26&limit=2&page=4");
        assert_eq!(params.url_with("limit", "5"), "/groups/view?id=a%2F%26&limit=5");
    }

    #[test]
    fn pages_and_limits_out_of_range_are_rejected() {
        for query in ["page=0", "page=-1", "page=99999999999999999999", "limit=0", "limit=1001", "limit=x"] {
            assert!(parse(&format!("/?{query}")).is_err(), "{query}");
        }
    }
}
