//! The removal of credentials from the URLs in a text.

use std::borrow::Cow;

/// Returns `text` with `[hidden]` in place of the user and the password of each URL.
#[must_use]
pub fn hide_passwords(text: &str) -> Cow<'_, str> {
    if !text.contains('@') {
        return text.into();
    }

    // Each part but the first follows a scheme, and so starts with the rest of a URL.
    let parts = text.split("://").enumerate().map(|(index, part)| {
        if index > 0
            && let Some(end) = login_end(part)
        {
            format!("[hidden]{}", &part[end..])
        } else {
            part.to_owned()
        }
    });
    parts.collect::<Vec<_>>().join("://").into()
}

/// Returns the position of the `@` that ends the user and the password, in the text after a URL's `://`.
fn login_end(text: &str) -> Option<usize> {
    let url = text.split(char::is_whitespace).next().unwrap_or(text);

    // A password may contain an unescaped `@`, so the search starts at the end. It may also contain a `/`,
    // which then follows a colon: `user:a/b@host` has a login, but `host/a@b` has none.
    let is_login = |login: &str| login.find('/').is_none_or(|slash| login[..slash].contains(':'));
    url.rmatch_indices('@').map(|(end, _)| end).find(|end| is_login(&url[..*end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logins_of_urls_are_hidden() {
        let hidden = hide_passwords("cannot read https://u:a/@b@h/x,http://token@h/@y for u@h");
        assert_eq!(hidden, "cannot read https://[hidden]@h/x,http://[hidden]@h/@y for u@h");
        for text in ["1@h:9093", "https://h/@x", "A://h:1 of 1@h:2"] {
            assert_eq!(hide_passwords(text), text);
        }
    }
}
