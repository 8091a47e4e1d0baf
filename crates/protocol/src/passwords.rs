//! The removal of credentials from the URLs in a text.

use std::borrow::Cow;

/// Returns `text` with `[hidden]` in place of the user and the password of each URL.
#[must_use]
pub fn hide_passwords(text: &str) -> Cow<'_, str> {
    if !text.contains('@') {
        return text.into();
    }
    let parts = text.split("://").enumerate().map(|(index, part)| {
        let url = part.split(char::is_whitespace).next().unwrap_or(part);
        // A password may contain an unescaped `/` or `@`.
        let is_login = |login: &str| login.find('/').is_none_or(|slash| login[..slash].contains(':'));
        match url.rmatch_indices('@').find(|(end, _)| index > 0 && is_login(&url[..*end])) {
            Some((end, _)) => format!("[hidden]{}", &part[end..]),
            None => part.to_owned(),
        }
    });
    parts.collect::<Vec<_>>().join("://").into()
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
