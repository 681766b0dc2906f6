//! Pins the JSON that released daemons send.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::*;

/// Asserts that `T` reads a released response, and writes its fields back in the same order.
#[track_caller]
fn assert_kept<T: Serialize + DeserializeOwned>(released: &str) {
    let typed: T = serde_json::from_str(released).unwrap();
    let released: Value = serde_json::from_str(released).unwrap();
    let mut written = serde_json::to_value(typed).unwrap();
    remove_newer_fields(&mut written, &released);
    assert_eq!(written.to_string(), released.to_string());
}

fn remove_newer_fields(written: &mut Value, released: &Value) {
    if let Some(fields) = written.as_object_mut() {
        fields.retain(|name, _| released.get(name).is_some());
        fields
            .iter_mut()
            .for_each(|(name, field)| remove_newer_fields(field, &released[name]));
    }
    for (index, item) in written.as_array_mut().into_iter().flatten().enumerate() {
        remove_newer_fields(item, &released[index]);
    }
}

#[test]
fn data_plane_responses_keep_their_released_fields() {
    assert_kept::<DropCount>(r#"{"reason":"no-route","packets":3,"meaning":"m"}"#);
    assert_kept::<FlowLine>(
        r#"{"kind":"flow","network":null,"protocol":"tcp","source":"s","destination":"d",
        "backend":"b","verdict":"closing","origin":"vip","exit":"task","service":null,
        "packets":7,"bytes":812,"answer_packets":5,"answer_bytes":42,"age":12,"idle":1}"#,
    );
    assert_kept::<FlowLine>(
        r#"{"kind":"event","time":9,"network":4097,"protocol":"udp","source":"s","destination":"d",
        "backend":null,"verdict":"refused","service":"web","packets":1,"bytes":60}"#,
    );
    assert_kept::<FlowLine>(r#"{"kind":"lost","events":7}"#);
    assert_kept::<Counters>(
        r#"{"time":9,"services":[
        {"service":"web","live":2,"flows":3,"packets":4,"bytes":5,"refused":6}]}"#,
    );
    assert_kept::<Tables>(
        r#"{"maps":[{"map":"PEERS","wanted":2,"found":1,"differences":1}],
        "differences":[{"map":"PEERS","kind":"missing","key":"k","found":null,"wanted":"1"}],
        "healed":false,"entries":[{"key":"k","value":"v"}]}"#,
    );
    assert_kept::<Trace>(
        r#"{"packet":"p","notes":["n"],"hops":[{"host":"n2","program":"p","packet":"p",
        "steps":["s"],"outcomes":[{"verdict":"delivered","text":"t"}]}]}"#,
    );
    assert_kept::<CheckResult>(r#"{"name":"kernel","severity":"ok","detail":"d","fix":""}"#);
}

#[test]
fn cluster_responses_keep_their_released_fields() {
    assert_kept::<Versions>(
        r#"{"Level":3,"Nodes":[{"ID":"x","Name":"n1","Version":"v","Level":3,"Behind":false}]}"#,
    );
    assert_kept::<Reasons>(
        r#"{"Service":"web","Running":2,"Wanted":3,
        "Waiting":[{"Name":"web.3","Host":"","State":"pending","Since":"t","Why":"w"}],"Failed":[],
        "Hosts":[{"Name":"n1","Tasks":1,"Obstacles":["o"],"Volumes":[],"Failing":false}]}"#,
    );
    assert_kept::<PlannedStep>(r#"{"Name":"web.1","From":"n2","To":"","Wanted":true,"Error":""}"#);
    assert_kept::<Rebalancing>(
        r#"{"Waiting":["web"],"Moving":{"Service":"web","Task":"x","Name":"web.2","From":"n1",
        "To":null},"Failed":{"shop":"w"}}"#,
    );
    assert_kept::<RebalanceStarted>(r#"{"Waiting":[]}"#);
    assert_kept::<Run>(r#"{"ID":"x","JobIteration":{"Index":7}}"#);
    assert_kept::<Located>(r#"{"Container":"c","Name":"web.2","Host":"n3"}"#);
    assert_kept::<PageLink>(r#"{"Link":"l","Seconds":60}"#);
    assert_kept::<Backup>(r#"{"Key":"k","Backup":"b"}"#);
    assert_kept::<InForce>(r#"{"InForce":true}"#);
    assert_kept::<EncryptionSwitched>(r#"{"Warnings":[]}"#);
    assert_kept::<Replaced>(r#"{"ID":"x"}"#);
}
