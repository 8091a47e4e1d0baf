//! Buttons and forms that call the JSON API.

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use maud::{Markup, Render, html};
use serde::Deserialize;

use super::Icon;
use crate::HttpError;

/// A button that sends one request.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Action {
    label: String,
    request: String,
    class: &'static str,
    body: Option<String>,
    confirmation: Option<(String, String)>,
    needs_typing: bool,
    details_url: Option<String>,
    done: Option<String>,
    then: Option<String>,
}

impl Action {
    /// Creates a button. `method` is `POST`, `PUT` or `DELETE`.
    pub fn new(label: &str, method: &str, url: &str) -> Self {
        Self { label: label.into(), request: format!("{method} {url}"), ..Self::default() }
    }

    /// Sets further classes, such as `danger small`.
    pub fn class(self, class: &'static str) -> Self {
        Self { class, ..self }
    }

    /// Sets the request's body.
    pub fn body(self, body: &serde_json::Value) -> Self {
        Self { body: Some(body.to_string()), ..self }
    }

    /// Requires a confirmation in a dialog that states the `consequence`, and then sends `confirm=name`.
    pub fn confirm(self, consequence: &str, name: &str) -> Self {
        Self { confirmation: Some((consequence.into(), name.into())), ..self }
    }

    /// Requires a confirmation in which the user types the name. It suits actions that destroy data.
    pub fn confirm_by_typing(self, consequence: &str, name: &str) -> Self {
        Self { needs_typing: true, ..self.confirm(consequence, name) }
    }

    /// Sets a URL whose `lines` the confirmation loads and shows when it opens.
    pub fn details(self, url: &str) -> Self {
        Self { details_url: Some(url.into()), ..self }
    }

    /// Sets the message that is shown after success.
    pub fn done(self, message: &str) -> Self {
        Self { done: Some(message.into()), ..self }
    }

    /// Sets the page that is opened after success. By default the current page is refreshed.
    pub fn then(self, url: &str) -> Self {
        Self { then: Some(url.into()), ..self }
    }
}

impl Render for Action {
    fn render(&self) -> Markup {
        let confirmation = self.confirmation.as_ref();
        html! {
            button class={ "button " (self.class) } type="button" data-api=(self.request)
                data-body=[&self.body] data-confirm=[confirmation.map(|pair| &pair.0)]
                data-confirm-name=[confirmation.map(|pair| &pair.1)] data-confirm-typed[self.needs_typing]
                data-confirm-details=[&self.details_url]
                data-done=[&self.done] data-then=[&self.then] { (self.label) }
        }
    }
}

/// A dialog with a form that sends its fields as JSON. It belongs outside of live regions.
#[derive(Clone, Debug)]
#[must_use]
pub struct FormDialog<'a> {
    id: &'a str,
    title: &'a str,
    request: String,
    submit: &'a str,
    done: Option<&'a str>,
    then: Option<&'a str>,
}

impl<'a> FormDialog<'a> {
    /// Starts a dialog, which an [`open_button`] or the URL fragment `#id` opens.
    pub fn new(id: &'a str, title: &'a str, method: &str, url: &str) -> Self {
        Self { id, title, request: format!("{method} {url}"), submit: title, done: None, then: None }
    }

    /// Sets the label of the submit button, which is the title by default.
    pub fn submit(self, submit: &'a str) -> Self {
        Self { submit, ..self }
    }

    /// Sets the message that is shown after success.
    pub fn done(self, message: &'a str) -> Self {
        Self { done: Some(message), ..self }
    }

    /// Sets the page that is opened after success. By default the current page is refreshed.
    pub fn then(self, url: &'a str) -> Self {
        Self { then: Some(url), ..self }
    }

    /// Returns the dialog with its [`field`]s.
    #[must_use]
    pub fn render(self, fields: impl Render) -> Markup {
        html! {
            dialog id=(self.id) aria-label=(self.title) {
                form.stack data-api=(self.request) data-done=[self.done] data-then=[self.then]
                    method="post" autocomplete="off" {
                    h2 { (self.title) }
                    (fields)
                    p.notice.critical role="alert" data-error hidden {}
                    footer {
                        button.button type="button" data-close { "Cancel" }
                        button.button.primary type="submit" { (self.submit) }
                    }
                }
            }
        }
    }
}

/// Returns the primary button of a page, which opens a dialog that creates something.
#[must_use]
pub fn open_button(dialog_id: &str, label: &str) -> Markup {
    html! { button.button.primary.write type="button" data-open=(dialog_id) { (Icon::Plus) (label) } }
}

/// Returns a labeled `input`, `select` or `textarea`. The hint may be empty, and may contain backticks.
pub fn field(label: &str, hint: &str, control: impl Render) -> Markup {
    html! {
        label.field { span { (label) } (control) @if !hint.is_empty() { small { (super::prose(hint)) } } }
    }
}

/// The query parameter `confirm` of a destructive request.
#[derive(Clone, Debug, Deserialize)]
pub struct Confirmation {
    confirm: Option<String>,
}

impl Confirmation {
    /// Checks that the parameter equals the resource's name.
    ///
    /// Errors: status 400 if it is missing or differs.
    pub fn require(&self, name: &str) -> Result<(), HttpError> {
        if self.confirm.as_deref() == Some(name) {
            return Ok(());
        }
        Err(HttpError::bad_request(format!(
            "this cannot be undone; to proceed, set the query parameter `confirm` to {name:?}"
        )))
    }
}

impl<S: Sync> FromRequestParts<S> for Confirmation {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        let query = Query::try_from_uri(&parts.uri);
        query.map(|query| query.0).map_err(|error| HttpError::bad_request(error.body_text()))
    }
}
