//! Checks the guide's two ways to run an application's image. The policy schema does not apply to them, because the
//! application keeps its own user and ports.

use super::options::field;
use super::render::{self, Renderer};
use super::{Installations, Report, pod, relations};
use anyhow::{Context, Result};
use serde_json::{Value, json};

const PLAIN: &str = "the guide's application";
const COMPLETE: &str = "an application with all options";
const SLOW_BALANCER: &str = "an application behind a slow balancer";
const EMPTY_LISTS: &str = "an application with empty lists";
const EMPTY: &str = "--set application.entrypoint={},application.flags={},application.replay={},application.retain={} \
    --set application.routeBy={},config.replay.rooms={}";
const OPTIONS: &str = "--set autoscaling.enabled=true,networkPolicy.enabled=true,tls.secretName=tls \
    --set ingress.enabled=true,ingress.host=chat.example.com,application.envFrom[0].secretRef.name=chat \
    --set application.entrypoint={entry.sh},serviceAccountName=chat,automountServiceAccountToken=true \
    --set balance=true,terminationGracePeriodSeconds=70,config.drain.delay=5s \
    --set-json application.routeBy=[\"event:player:join[0].game\",\"emit:a,b[1]\"]";

pub(super) fn render(renderer: &Renderer) -> Result<Installations> {
    let values = renderer.guide_file("application.yaml");
    let release = |options| renderer.parse_output(render::template("chat", options)?.arg("-f").arg(&values));
    Ok(Installations::from([
        (PLAIN.to_owned(), release("")?),
        (COMPLETE.to_owned(), release(OPTIONS)?),
        (EMPTY_LISTS.to_owned(), release(EMPTY)?),
        (SLOW_BALANCER.to_owned(), release("--set preStopSeconds=70")?),
        ("the guide's Deployment".to_owned(), render::objects(&[renderer.guide_file("deployment.yaml")])?),
    ]))
}

pub(super) fn check(all: &Installations, files: &pod::Files, report: &mut Report) -> Result<()> {
    for name in [PLAIN, COMPLETE, SLOW_BALANCER, EMPTY_LISTS] {
        report.add(name, relations::RULES.len(), relations::check(&all[name]));
        files.check(&all[name]).with_context(|| format!("a pod of {name} would not start"))?;
    }
    let pod = |name: &str, path: &str| field(&all[name], "StatefulSet", &format!("/spec/template/spec/{path}"));
    let spec = |kind: &str, path: &str| field(&all[COMPLETE], kind, &format!("/spec/{path}"));
    let own_pods = spec("NetworkPolicy", "podSelector");
    for (subject, found, expected) in [
        ("command", pod(PLAIN, "containers/0/args"), json!(["node", "server.js"])),
        (
            "command with empty lists",
            pod(EMPTY_LISTS, "containers/0/command"),
            json!(["/opt/starling/bin/starling", "start", "--config", "/etc/starling/starling.toml", "--"]),
        ),
        ("entry script", pod(COMPLETE, "containers/0/command/0"), json!("entry.sh")),
        ("service account", pod(COMPLETE, "serviceAccountName"), json!("chat")),
        ("API token", pod(COMPLETE, "automountServiceAccountToken"), json!(true)),
        ("port", pod(PLAIN, "containers/0/ports/0/containerPort"), json!(8080)),
        ("user", pod(PLAIN, "securityContext/runAsUser"), Value::Null),
        ("restrictions", pod(PLAIN, "containers/0/securityContext"), json!({})),
        ("resources", pod(PLAIN, "containers/0/resources"), json!({"requests": {"cpu": "500m", "memory": "512Mi"}})),
        ("TLS port", pod(COMPLETE, "containers/0/ports/0/containerPort"), json!(17949)),
        ("TLS listener", files.settings(&all[COMPLETE])?["server"]["listen"].clone(), json!("[::]:17949")),
        ("drain", files.settings(&all[PLAIN])?["drain"]["window"].clone(), json!("1m")),
        ("shorter drain", files.settings(&all[COMPLETE])?["drain"]["window"].clone(), json!("20s")),
        ("preStop", pod(SLOW_BALANCER, "containers/0/lifecycle/preStop/sleep/seconds"), json!(70)),
        ("grace period", pod(SLOW_BALANCER, "terminationGracePeriodSeconds"), json!(185)),
        ("drain after preStop", files.settings(&all[SLOW_BALANCER])?["drain"]["window"].clone(), json!("1m")),
        ("balance", files.settings(&all[COMPLETE])?["cluster"]["balance"].clone(), json!("even")),
        (
            "routing rules",
            files.settings(&all[COMPLETE])?["workers"]["route_by"].clone(),
            json!(["event:player:join[0].game", "emit:a,b[1]"]),
        ),
        // The empty list would state that sockets share no state.
        ("lack of routing rules", files.settings(&all[EMPTY_LISTS])?["workers"]["route_by"].clone(), json!("")),
        ("route", spec("Ingress", "rules/0/http/paths/0/path"), json!("/")),
        ("autoscaler", spec("HorizontalPodAutoscaler", "metrics/0/resource/name"), json!("cpu")),
        ("links to other pods", spec("NetworkPolicy", "ingress/1/from/2/podSelector"), own_pods),
        ("egress", spec("NetworkPolicy", "egress/2"), json!({})),
    ] {
        let finding = (found != expected).then(|| format!("expected {expected}, got {found}"));
        report.add(&format!("the application's {subject}"), 1, finding);
    }
    Ok(())
}
