//! Builds images without a daemon.
//!
//! Implements the subset of the Docker CLI that Dockerfile test suites use: `build`, `import`, `save`,
//! `image inspect` and `rmi`. Requires root, and `GANTRY_LAB` must name the state directory.

#[path = "../tests/integration/harness/mod.rs"]
mod harness;

use gantry_builder::ProgressWriter;
use gantry_dockerfile::ignore::Patterns;
use gantry_images::Store;
use gantry_model::build::Event;
use gantry_model::container::NetworkMode;
use harness::engine::{Node, monitor, on_runtime, open_engine, open_networks};
use harness::{Client, TestNode, open_builder};
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::exit;
use std::sync::Arc;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let dir = PathBuf::from(std::env::var_os("GANTRY_LAB").expect("GANTRY_LAB must name a directory"));
    fs::create_dir_all(&dir).expect("create the state directory");
    let images = Store::open(dir.join("images")).expect("the image store");
    match words.as_slice() {
        ["build", rest @ ..] => build(images, dir, rest),
        ["import", rest @ .., "-", name] => {
            let changes: Vec<String> =
                rest.iter().filter(|word| **word != "-c").map(|word| (*word).to_owned()).collect();
            let name = name.parse().expect("a name");
            let program =
                gantry_dockerfile::apply_changes(Default::default(), &changes).expect("valid changes");
            let config = gantry_engine::run_config(&program);
            let image = images.import(Box::new(std::io::stdin()), config, "", None, Some(name));
            println!("{}", image.expect("an image"));
        }
        ["save", "-o", file, name] => {
            let mut file = fs::File::create(file).expect("a file");
            images.save(&[(*name).to_owned()], &mut file).expect("saved");
        }
        ["image", "inspect", name] => {
            let image = images.get(name).unwrap_or_else(|error| fail(&gantry_model::error::chain(&error)));
            let shown = serde_json::json!([{
                "Id": image.id.to_string(),
                "Config": image.config.config,
                "RootFS": {"Layers": image.config.rootfs.diff_ids},
            }]);
            println!("{shown}");
        }
        ["rmi", "-f", name] => drop(images.remove(name, true, &|_| Vec::new())),
        other => fail(&format!("unknown command: {other:?}")),
    }
}

fn fail(reason: &str) -> ! {
    eprintln!("ERROR: {reason}");
    exit(1)
}

fn build(images: Arc<Store>, dir: PathBuf, words: &[&str]) {
    let (mut name, mut file) = ("built", "Dockerfile");
    let mut client = Client { dir: ".".into(), ignored: Some(Patterns::default()), ..Client::default() };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || *words.next().expect("a value");
        let pair = |text: &str| {
            text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).expect("K=V")
        };
        match *word {
            "-t" => name = value(),
            "-f" => file = value(),
            "--target" => client.target = Some(value().to_owned()),
            "--network" if value() == "host" => client.run_options.network = NetworkMode::Host,
            "--build-arg" => client.arguments.extend([pair(value())]),
            "--label" => client.labels.extend([pair(value())]),
            "--build-context" => {
                let (name, place) = pair(value());
                match place.strip_prefix("docker-image://") {
                    Some(image) => drop(client.images.insert(name, image.parse().expect("an image"))),
                    None => drop(client.named.insert(name, place.into())),
                }
            }
            dir => client.dir = dir.into(),
        }
    }
    let text = fs::read_to_string(client.dir.join(file)).expect("a Dockerfile");
    let own = fs::read(client.dir.join(format!("{file}.dockerignore")));
    if let Ok(ignored) = own.or_else(|_| fs::read(client.dir.join(".dockerignore"))) {
        client.ignored = Some(Patterns::read(&ignored).expect("patterns"));
    }
    let name = name.parse().expect("a name");
    on_runtime(async move {
        let opening = dir.clone();
        let networks = tokio::task::spawn_blocking(move || open_networks(&opening)).await.expect("networks");
        let engine = open_engine(&dir, &monitor(), "gty-build", &images, &networks).await;
        let dir = tempfile::tempdir_in(&dir).expect("create a temporary directory");
        let node = Node { dir, cgroup: "gty-build".to_owned(), engine, images, networks };
        let lab = TestNode { builder: open_builder(&node), node };
        let progress = ProgressWriter::new(|event| {
            if let Event::Output(output) = event {
                let _ = std::io::stderr().write_all(&output.data);
            }
        });
        match lab.run(&client, &text, progress).await {
            Ok(built) => {
                let images = Arc::clone(&lab.node.images);
                let put =
                    move || images.put_built(&built.config, &built.layers, &[name], &Default::default());
                let id = tokio::task::spawn_blocking(put).await.expect("a thread").expect("an image");
                println!("{id}");
            }
            Err(error) => {
                eprintln!("ERROR: {}", error.whole());
                lab.node.engine.close().await;
                exit(1);
            }
        }
        lab.node.engine.close().await;
    });
}
