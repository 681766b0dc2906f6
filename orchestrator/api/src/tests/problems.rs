//! `why` with stacks, receivers and relayed metrics, on a real manager without an engine.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::roles::{Client, enabled};

#[tokio::test]
async fn why_takes_stacks_and_short_names_among_those_that_the_caller_sees() {
    let (host, api) = enabled().await;
    for stack in ["shop", "blog"] {
        let labels = json!({"com.docker.stack.namespace": stack});
        let task = json!({"ContainerSpec": {"Image": "a"}});
        let spec = json!({"Name": format!("{stack}_web"), "Labels": labels, "TaskTemplate": task});
        host.want("POST", "/services/create", spec).await;
    }
    let all = Client::with(&host, &api, "all", json!({"Role": "viewer"})).await;
    let shop = Client::with(
        &host,
        &api,
        "shop",
        json!({"Role": "viewer", "Stacks": ["shop"]}),
    )
    .await;
    let metrics = format!("nodes/{}/metrics", host.state().nodes().next().unwrap().id);
    for (client, path, status, shown) in [
        (&all, "why?of=web", 400, "blog_web, shop_web"),
        (
            &all,
            "why?of=blog",
            200,
            r#""Services":[{"Name":"blog_web""#,
        ),
        (&shop, "why?of=web", 200, r#""Service":"shop_web""#),
        (&shop, "why?of=blog", 404, "no such"),
        (&shop, metrics.as_str(), 403, "without --stack"),
    ] {
        let response = client.ask(&format!("GET /orch/{path}"), Value::Null).await;
        assert!(
            response.0 == status && response.1.contains(shown),
            "{path}: {response:?}"
        );
    }
}

#[tokio::test]
async fn url_of_a_receiver_is_in_no_response_error_or_audit_record() {
    let (host, api) = enabled().await;
    let admin = Client::with(&host, &api, "admin", json!({"Role": "admin"})).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "http://a:swordfish@{}/swordfish",
        listener.local_addr().unwrap()
    );
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        let response = b"HTTP/1.1 404 swordfish\r\ncontent-length: 9\r\n\r\nswordfish";
        stream.write_all(response).await.unwrap();
        stream
    });
    let add = "POST /orch/receivers";
    for (request, body, shown) in [
        (
            add,
            json!({"Name": url, "URL": url}),
            "invalid receiver name",
        ),
        (
            add,
            json!({"Name": "ops", "URL": "swordfish"}),
            "invalid URL",
        ),
        (
            add,
            json!({"Name": "ops", "URL": url, "Format": url}),
            "invalid format",
        ),
        (add, json!({"Name": "ops", "URL": url}), ""),
        (add, json!({"Name": "ops", "URL": url}), "already exists"),
        (
            "POST /orch/receivers/ops/test",
            Value::Null,
            "404 Not Found",
        ),
        ("GET /orch/receivers", Value::Null, "127.0.0.1"),
        ("GET /orch/audit?object=ops", Value::Null, "notify.add"),
        ("GET /orch/audit", Value::Null, "notify.test"),
    ] {
        api.audit.flush().await;
        let (_, text) = admin.ask(request, body).await;
        assert!(
            text.contains(shown) && !text.contains("swordfish"),
            "{request}: {text}"
        );
    }
    server.await.unwrap();
    assert!(!format!("{:?}", host.state()).contains("swordfish"));
}
