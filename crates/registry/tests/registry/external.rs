//! Reads of an external registry, for a user who has no right on `secret-value`, `staff-value` or a shared
//! subject.

use std::sync::{Arc, Mutex};

use ottla_registry::api::{Code, Request, Response, external};
use serde_json::{Value, json};

use super::access::with_shared_subjects;
use super::{Registry, record};

fn remote() -> Registry {
    let mut remote = Registry::new();
    remote.register("secret-value", &record("salary"));
    remote.register("visible-value", &record("x"));
    remote.register(":.test:secret-value", &record("salary"));
    remote.register(":.test:secret-value", &record("salary y?"));
    remote.send("PUT /config/alias", &json!({ "alias": "secret-value" }));
    remote
}

/// Returns the response, and the paths that the external registry has received.
fn read(remote: &Registry, path: &str) -> (Response, Vec<String>) {
    let paths = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&paths);
    let remote = remote.clone();
    let client = ottla_registry::Registry::new(move |request| {
        let decision = remote.decide(&format!("GET {}", request.path), &Value::Null);
        received.lock().unwrap().push(request.path);
        Box::pin(std::future::ready(decision.response))
    });

    let check_read = |subject: &str| {
        let is_denied =
            ["secret-value", "staff-value", ".proto", "R"].iter().any(|end| subject.ends_with(end));
        if is_denied { Err(Code::Forbidden.error("denied")) } else { Ok(()) }
    };
    let request = Request { method: "GET".to_owned(), path: path.to_owned(), body: String::new() };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let result = runtime.block_on(external::read(&client, &request, &check_read));
    (result.unwrap_or_else(Response::from), paths.lock().unwrap().clone())
}

fn guid_path(remote: &mut Registry, id: i32) -> String {
    let schema = remote.call(&format!("GET /schemas/ids/{id}"));
    format!("/schemas/guids/{}?subject=visible-value", schema["guid"].as_str().unwrap())
}

#[test]
fn no_response_reveals_a_hidden_subject_or_its_schema() {
    let mut remote = remote();
    let by_guid = guid_path(&mut remote, 1);
    let is_revealing = |body: &str| body.contains("secret") || body.contains("salary");

    for path in [
        "/subjects",
        "/schemas",
        "/schemas/ids/1?subject=visible-value",
        "/schemas/ids/1/schema",
        "/schemas/ids/1/subjects",
        "/schemas/ids/1/versions",
        "/schemas/ids/2?subject=:.test:visible-value",
        "/contexts/.test/schemas/ids/2",
        "/subjects/secret%2Dvalue/versions/1",
        "/subjects/alias/versions/latest",
        "/subjects/alias/versions/1/schema",
        &by_guid,
    ] {
        assert!(is_revealing(&remote.call(&format!("GET {path}")).to_string()), "{path}");
        assert!(!is_revealing(&read(&remote, path).0.body), "{path}");
    }
}

#[test]
fn visible_subject_is_returned_unchanged() {
    let mut remote = remote();
    let by_guid = guid_path(&mut remote, 2);

    for path in [
        "/config",
        "/schemas?subjectPrefix=vis&brief=true",
        "/schemas/ids/2",
        "/schemas/ids/9",
        "/subjects/visible-value/versions",
        "/subjects/visible-value/versions/1/schema",
        &by_guid,
    ] {
        assert_eq!(read(&remote, path).0, remote.decide(&format!("GET {path}"), &Value::Null).response);
    }
    assert_eq!(read(&remote, "/subjects?limit=1").0.body, r#"["visible-value"]"#);
}

#[test]
fn only_known_routes_and_parameters_are_sent() {
    let remote = remote();
    for path in ["@127.0.0.1:1/x", "/subjects/#", "/exporters", "/subjects/a/versions/..", "/config/a/../b"] {
        assert!(read(&remote, path).1.is_empty(), "{path}");
    }

    assert_eq!(read(&remote, "/schemas/ids/2?format=serialized&format=resolved").0.status, 422);

    let (_, sent) = read(&remote, "/subjects/#;/versions/1?deleted=true#&x=y");
    assert_eq!(sent, ["/subjects/%23%3B/versions/1?deleted=true%23"]);
}

#[test]
fn shared_subject_is_returned_only_if_a_visible_one_refers_to_it() {
    let remote = with_shared_subjects();
    let status = |path: &str| read(&remote, path).0.status;

    assert_eq!(read(&remote, "/subjects").0.body, r#"["money.proto","orders-value","shop/line.proto"]"#);
    assert_eq!(["/subjects/money.proto/versions/1", "/schemas/ids/2"].map(status), [200; 2]);
    assert_eq!(
        ["/subjects/salary.proto/versions/1", "/schemas/ids/4", "/schemas/ids/6"].map(status),
        [403; 3]
    );
}
