//! Benchmarks builds on a dedicated node: `cargo run --release -p gantry-builder --example pace`.
//!
//! Runs the workloads of the `docker build` benchmarks without a client. Requires root, and `GANTRY_RUNTIME`
//! must name the static runtime executable used in production.

#[path = "../tests/integration/harness/mod.rs"]
mod harness;

use gantry_dockerfile::ignore::Patterns;
use harness::{Client, TestNode, on_lab};
use std::fs;
use std::sync::Arc;
use std::time::Instant;

/// Returns a 20-step Dockerfile in which about every other step is a `RUN`.
fn twenty(nonce: &str) -> String {
    let mut text = format!("FROM BASE\nWORKDIR /w\nRUN echo {nonce} >/n\n");
    for step in 0..7 {
        text += &format!("COPY f{step} /w/\nRUN echo {step} >/r{step}\n");
    }
    text += "COPY f7 /w/\n";
    (0..3).for_each(|step| text += &format!("RUN echo {step} >/s{step}\n"));
    text
}

async fn time(lab: &Arc<TestNode>, what: &str, client: &Client, dockerfile: &str) {
    let begun = Instant::now();
    let outcome = lab.build(client, dockerfile).await;
    let built = begun.elapsed();
    let image = outcome.built().clone();
    let images = Arc::clone(&lab.node.images);
    let name = "built:latest".parse().expect("a name");
    let put = tokio::task::spawn_blocking(move || {
        images.put_built(&image.config, &image.layers, &[name], &Default::default())
    });
    put.await.expect("a thread").expect("an image");
    println!("{what:<24}{:>8.1?}  image export {:>8.1?}", built, begun.elapsed() - built);
    for step in outcome.steps() {
        if let (Some(from), Some(to)) = (step.started, step.completed)
            && to.duration_since(from).as_millis() > 50
        {
            println!("    {:<40}{:>8} ms", step.name, to.duration_since(from).as_millis());
        }
    }
}

fn main() {
    on_lab(|lab| async move {
        let small = lab.client("small");
        let write = |file: usize, text: String| fs::write(small.dir.join(format!("f{file}")), text);
        (0..8).for_each(|file| write(file, format!("x{file}\n")).expect("a file"));
        for round in 0..3 {
            time(&lab, "20 steps", &small, &twenty(&round.to_string())).await;
            time(&lab, "20 steps, cached", &small, &twenty(&round.to_string())).await;
            write(7, format!("changed {round}\n")).expect("a file");
            time(&lab, "one source changed", &small, &twenty(&round.to_string())).await;
        }
        let large = lab.client("large");
        for dir in 0..200 {
            let path = large.dir.join(format!("d{dir}"));
            fs::create_dir(&path).expect("create a directory");
            let write = |file| fs::write(path.join(format!("f{file}")), format!("{dir} {file:.>95}\n"));
            (0..100).for_each(|file| write(file).expect("a file"));
        }
        let dockerfile = "FROM BASE\nCOPY . /c\n";
        let open = Client { ignored: Some(Patterns::default()), ..large.clone() };
        for (how, large) in [("", large), (", open", open)] {
            fs::write(large.dir.join("d0/f0"), how).expect("a file");
            time(&lab, &format!("20 000 files{how}"), &large, dockerfile).await;
            for round in 0..3 {
                time(&lab, &format!("cached{how}"), &large, dockerfile).await;
                fs::write(large.dir.join("d100/f50"), format!("changed {round}{how}\n")).expect("a file");
                time(&lab, &format!("one of them changed{how}"), &large, dockerfile).await;
            }
        }
    });
}
