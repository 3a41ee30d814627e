//! Tests that `COPY` and `ADD` produce the same files as BuildKit. They require root but no engine.
//!
//! Trees are described with one line per entry: `path/ mode` is a directory, `path mode =content` a file,
//! `path -> target` a symlink, and `path !` a whiteout. The default modes (755 for directories, 644 for
//! files) and the owner 0:0 are omitted.

use gantry_builder::files::copy::{Input, Layer, copy, make_dir};
use gantry_builder::files::digest;
use gantry_builder::files::tree::Tree;
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Item, Operation, Options, Plan, Source, parse};
use gantry_linux::mount::DetachedMount;
use gantry_model::platform::Platform;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Permissions};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Creates files from a tree description.
fn write(dir: &Path, files: &str) {
    fs::create_dir_all(dir).unwrap();
    for line in files.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (path, rest) = line.split_once(' ').unwrap_or((line, ""));
        let at = dir.join(path.trim_end_matches('/'));
        if let Some(target) = rest.strip_prefix("-> ") {
            symlink(target, &at).unwrap();
            continue;
        }
        if rest == "!" {
            let mode = rustix::fs::Mode::empty();
            rustix::fs::mknodat(rustix::fs::CWD, &at, rustix::fs::FileType::CharacterDevice, mode, 0)
                .unwrap();
            continue;
        }
        let (face, content) = rest.split_once('=').unwrap_or((rest, ""));
        let mut mode = if path.ends_with('/') { 0o755 } else { 0o644 };
        if path.ends_with('/') {
            fs::create_dir_all(&at).unwrap()
        } else {
            fs::write(&at, content).unwrap()
        }
        for word in face.split_whitespace() {
            match word.split_once(':') {
                Some((uid, gid)) => chown(&at, uid.parse().ok(), gid.parse().ok()).unwrap(),
                None => mode = u32::from_str_radix(word, 8).unwrap(),
            }
        }
        fs::set_permissions(&at, Permissions::from_mode(mode)).unwrap();
    }
}

/// Returns the tree description of `dir`.
fn read(dir: &Path) -> String {
    let (mut lines, mut ahead, mut names) = (Vec::new(), vec![PathBuf::new()], HashMap::new());
    while let Some(path) = ahead.pop() {
        let at = dir.join(&path);
        let meta = at.symlink_metadata().unwrap();
        let (mut line, kind) = (path.display().to_string(), meta.file_type());
        if kind.is_dir() {
            let below = fs::read_dir(&at).unwrap().map(|entry| path.join(entry.unwrap().file_name()));
            let mut below: Vec<_> = below.collect();
            below.sort_by(|a, b| b.cmp(a));
            ahead.extend(below);
            line.push('/');
        }
        if path.as_os_str().is_empty() {
            continue;
        }
        if kind.is_symlink() {
            lines.push(format!("{line} -> {}", fs::read_link(&at).unwrap().display()));
            continue;
        }
        if meta.nlink() > 1 && !kind.is_dir() {
            if let Some(first) = names.get(&meta.ino()) {
                lines.push(format!("{line} as {first}"));
                continue;
            }
            names.insert(meta.ino(), line.clone());
        }
        let mode = meta.mode() & 0o7777;
        if mode != if kind.is_dir() { 0o755 } else { 0o644 } {
            line += &format!(" {mode:o}");
        }
        if (meta.uid(), meta.gid()) != (0, 0) {
            line += &format!(" {}:{}", meta.uid(), meta.gid());
        }
        if kind.is_file() {
            line += &format!(" ={}", String::from_utf8_lossy(&fs::read(&at).unwrap()));
        } else if kind.is_fifo() {
            line += " fifo";
        }
        lines.push(line);
    }
    lines.join("\n")
}

/// An image that grows by one layer with each step.
struct Image {
    dir: tempfile::TempDir,
    layers: Vec<PathBuf>,
}

impl Image {
    /// Creates an image from layer descriptions, given from bottom to top.
    fn from_layers(layers: &[&str]) -> Image {
        let mut image = Image { dir: tempfile::tempdir().unwrap(), layers: Vec::new() };
        layers.iter().for_each(|files| write(&image.add(), files));
        image
    }

    fn add(&mut self) -> PathBuf {
        let layer = self.dir.path().join(format!("layer{}", self.layers.len()));
        fs::create_dir(&layer).unwrap();
        self.layers.insert(0, layer.clone());
        layer
    }

    /// Writes the build context.
    fn context(self, files: &str) -> Image {
        write(&self.dir.path().join("context"), files);
        self
    }

    fn file(&self, path: &str) -> PathBuf {
        self.dir.path().join("context").join(path)
    }

    fn tree(&self) -> Arc<Tree> {
        let dir = File::open(self.dir.path().join("context")).unwrap();
        Arc::new(Tree::of_host(dir.into(), Patterns::default()))
    }

    /// Executes instructions that need no container.
    fn build(&mut self, instructions: &str) -> Result<(), String> {
        for operation in operations(instructions) {
            let upper = self.add();
            let layer = Layer { upper: &upper, below: &self.layers[1..], has_own_files: false };
            let done = match &operation {
                Operation::Copy(command) => {
                    let tree = self.tree();
                    let inputs: Vec<_> = command.items.iter().map(|_| Input::Tree(&tree)).collect();
                    copy(command, &inputs, &layer)
                }
                Operation::MakeDir { path, owner } => make_dir(path, owner.as_deref(), &layer),
                other => panic!("{other:?}"),
            };
            done.map_err(|error| gantry_model::error::chain(&error))?;
        }
        Ok(())
    }

    /// Returns the tree description of the layers as merged by overlayfs.
    fn files(&self) -> String {
        let mut layers = self.layers.clone();
        layers.push(self.dir.path().join("empty"));
        fs::create_dir_all(&layers[layers.len() - 1]).unwrap();
        let mount = DetachedMount::overlay(&layers, None, false, false).unwrap();
        read(Path::new(&format!("/proc/self/fd/{}/", mount.as_fd().as_raw_fd())))
    }

    /// Executes the instructions and returns the resulting tree description.
    fn made(mut self, instructions: &str) -> String {
        self.build(instructions).unwrap();
        self.files()
    }
}

fn operations(instructions: &str) -> Vec<Operation> {
    let file = parse(format!("FROM scratch\n{instructions}\n").as_bytes()).unwrap();
    let plan = Plan::new(file, Options::new(Platform::host())).unwrap();
    let mut plan = plan;
    let stage = plan.order()[0];
    plan.evaluate(stage).unwrap().steps.iter().map(|step| step.operation.clone()).collect()
}

fn lines(lines: &[&str]) -> String {
    lines.join("\n")
}

#[test]
fn a_directory_brings_its_content_and_keeps_the_face_of_an_old_target() {
    let image = Image::from_layers(&["t/ 700"]).context("d/ 750\nd/empty/ 711\nd/f 600 =1");
    let made = image.made("COPY d /t\nCOPY d /new\nCOPY d/ /n/x/");
    let expected = ["n/", "n/x/", "n/x/empty/ 711", "n/x/f 600 =1", "new/", "new/empty/ 711", "new/f 600 =1"];
    assert_eq!(made, lines(&[&expected[..], &["t/ 700", "t/empty/ 711", "t/f 600 =1"]].concat()));
}

#[test]
fn wildcards_melt_directories_and_find_hidden_files() {
    let image = Image::from_layers(&[]).context("d1/\nd1/a =1\nd2/\nd2/b =2\nd3 =3\n.h =h\nz[0] =q");
    let made = image.made("COPY d* /x/\nCOPY ?h z[[]0] nothing* /y/");
    assert_eq!(made, lines(&["x/", "x/a =1", "x/b =2", "x/d3 =3", "y/", "y/.h =h", "y/z[0] =q"]));
}

#[test]
fn a_slash_at_the_end_makes_a_directory() {
    let image = Image::from_layers(&[]).context("f =1\ng =2");
    let made = image.made("COPY f /a\nCOPY f /b/\nCOPY f g /c");
    assert_eq!(made, lines(&["a =1", "b/", "b/f =1", "c =2"]));
}

#[test]
fn owner_and_mode_reach_new_parents_and_all_that_is_copied() {
    let passwd = "etc/\netc/passwd =app:x:1000:1001::/home/app:/bin/sh\netc/group =extra:x:2000:";
    let image = Image::from_layers(&[passwd]).context("d/\nd/f =1");
    let made = image.made(
        "COPY --chown=5:6 --chmod=600 d /n/g\nCOPY --chown=app d/f /1\nCOPY --chown=7:extra d/f /2\n\
         COPY --chown=nobody d/f /3\nCOPY --chown=1000 d/f /4",
    );
    let expected = ["1 1000:1001 =1", "2 7:2000 =1", "3 =1", "4 1000:1000 =1"];
    assert!(made.starts_with(&lines(&expected)), "{made}");
    assert!(made.ends_with(&lines(&["n/ 600 5:6", "n/g/ 600 5:6", "n/g/f 600 5:6 =1"])), "{made}");
}

#[test]
fn links_of_the_target_are_followed_and_stay_in_the_image() {
    let image =
        Image::from_layers(&["real/\nl -> real\nup -> ../../real\nfile =0\nlf -> file"]).context("a =1");
    let made = image.made("COPY a /l/\nCOPY a /up/b\nCOPY a /lf");
    let expected =
        ["file =1", "l -> real", "lf -> file", "real/", "real/a =1", "real/b =1", "up -> ../../real"];
    assert_eq!(made, lines(&expected));
}

#[test]
fn links_of_the_source_are_followed_only_at_its_end() {
    let image = Image::from_layers(&[])
        .context("a =1\nl -> a\nout -> /../../a\nd/\nd/abs -> /abs\nd/up -> ../a\nld -> d");
    let made = image.made("COPY l /1\nCOPY ld /2\nCOPY out /3\nCOPY ../../a /4");
    assert_eq!(made, lines(&["1 =1", "2/", "2/abs -> /abs", "2/up -> ../a", "3 =1", "4 =1"]));
}

#[test]
fn special_files_times_and_hard_links_survive() {
    let image = Image::from_layers(&[]).context("d/\nd/a 4711 12:13 =1\nd/t/ 1777");
    fs::hard_link(image.file("d/a"), image.file("d/b")).unwrap();
    let mode = rustix::fs::Mode::from_raw_mode(0o622);
    let fifo = rustix::fs::FileType::Fifo;
    rustix::fs::mknodat(rustix::fs::CWD, image.file("d/p"), fifo, mode, 0).unwrap();
    fs::set_permissions(image.file("d/p"), Permissions::from_mode(0o622)).unwrap();
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_500_000_000);
    File::open(image.file("d/a")).unwrap().set_modified(time).unwrap();
    let mut image = image;
    image.build("COPY d /d").unwrap();
    assert_eq!(image.files(), lines(&["d/", "d/a 4711 =1", "d/b as d/a", "d/p 622 fifo", "d/t/ 1777"]));
    assert_eq!(image.layers[0].join("d/a").metadata().unwrap().modified().unwrap(), time);
}

#[test]
fn parents_and_exclusions_choose_among_files() {
    let files = "a/\na/b/\na/b/c.txt =1\na/b/d.md =2\ne/\ne/f =3\ne/g/ 700\ne/g/h.txt =4";
    let made = |instruction: &str| Image::from_layers(&[]).context(files).made(instruction);
    assert_eq!(
        made("COPY --parents a/b/c.txt e/f /x/"),
        lines(&["x/", "x/a/", "x/a/b/", "x/a/b/c.txt =1", "x/e/", "x/e/f =3"])
    );
    assert_eq!(made("COPY --parents ./a/./b/*.txt /x/"), lines(&["x/", "x/b/", "x/b/c.txt =1"]));
    let texts = ["x/", "x/a/", "x/a/b/", "x/a/b/c.txt =1", "x/e/", "x/e/g/ 700", "x/e/g/h.txt =4"];
    assert_eq!(made("COPY --parents **/*.txt /x/"), lines(&texts));
    assert_eq!(
        made("COPY --exclude=*.txt --exclude=b e /x/"),
        lines(&["x/", "x/f =3", "x/g/ 700", "x/g/h.txt =4"])
    );
    assert_eq!(made("COPY --exclude=**/*.txt e /x/"), lines(&["x/", "x/f =3", "x/g/ 700"]));
}

#[test]
fn what_a_layer_has_removed_does_not_come_back() {
    let image = Image::from_layers(&["d/\nd/old =0\nd/sub/\nd/sub/older =0\nf =0", "d !\nf !"])
        .context("a =1\nf/\nf/a =1");
    let made = image.made("COPY a /d/sub/\nCOPY f /f");
    assert_eq!(made, lines(&["d/", "d/sub/", "d/sub/a =1", "f/", "f/a =1"]));
}

#[test]
fn what_stands_in_the_way_is_replaced_or_named() {
    let below = "f =0\nd/\nd/x =0\nl -> d";
    let with = || Image::from_layers(&[below]).context("s/\ns/f/\ns/f/a =1\nt/\nt/d =1\nu/\nu/l =1\nn =1");
    assert!(with().made("COPY u /").contains("l =1"));
    assert_eq!(with().build("COPY s /").unwrap_err(), "cannot copy to non-directory: /f");
    assert_eq!(with().build("COPY t /").unwrap_err(), "cannot replace to directory /d with file");
    assert_eq!(with().build("COPY n /f/a").unwrap_err(), "/f: not a directory");
    assert_eq!(with().build("COPY missing /x").unwrap_err(), "\"/missing\": not found");
}

#[test]
fn many_files_become_links_in_one_layer_only() {
    let context: String = (0..600).map(|number| format!("f{number} ={number}\n")).collect();
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("sent"), &context);
    let contexts = gantry_builder::files::contexts::Contexts::open(dir.path().join("contexts")).unwrap();
    let archive = std::process::Command::new("tar")
        .args(["-C"])
        .arg(dir.path().join("sent"))
        .args(["-c", "."])
        .output();
    let sent = contexts.unpack(archive.unwrap().stdout.as_slice()).unwrap();
    let mut image = Image { dir: tempfile::tempdir_in(dir.path()).unwrap(), layers: Vec::new() };
    for target in ["/one/", "/two/"] {
        let Operation::Copy(command) = operations(&format!("COPY . {target}")).remove(0) else { panic!() };
        let upper = image.add();
        copy(
            &command,
            &[Input::Tree(&sent.tree())],
            &Layer { upper: &upper, below: &image.layers[1..], has_own_files: false },
        )
        .unwrap();
    }
    let linked = |layer: usize, dir: &str| {
        let files = fs::read_dir(image.layers[layer].join(dir)).unwrap();
        files.filter(|file| file.as_ref().unwrap().metadata().unwrap().nlink() > 1).count()
    };
    assert!(linked(1, "one") > 300, "{}", linked(1, "one"));
    assert_eq!(linked(0, "two"), 0);
}

#[test]
fn many_files_of_the_host_are_copied_with_their_directories_times() {
    let files: String = (0..600).map(|number| format!("d/f{number} 600 7:7 ={number}\n")).collect();
    // Use more directories than the file descriptor limit.
    let dirs: String = (0..1500).map(|number| format!("e{number}/\ne{number}/f =x\n")).collect();
    let mut image = Image::from_layers(&[]).context(&format!("d/ 711\n{files}{dirs}"));
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_500_000_000);
    File::open(image.file("d")).unwrap().set_modified(time).unwrap();
    image.build("COPY . /x").unwrap();
    let dir = image.layers[0].join("x/d");
    assert_eq!(dir.metadata().unwrap().modified().unwrap(), time);
    let made = image.files();
    assert_eq!(made.lines().count(), 3602);
    assert_eq!(made.lines().filter(|line| line.contains(" 600 =")).count(), 600);
}

#[test]
fn an_archive_is_unpacked_and_merges() {
    let mut image =
        Image::from_layers(&["x/\nx/d/ 700\nx/d/stay =0\nx/f =0\nl -> x"]).context("fake.tar =no archive");
    let source = image.dir.path().join("packed");
    write(&source, "d/ 711\nd/n 640 7:8 =2\nf =new\nwh/\nwh/.wh.a =w");
    let packed = image.file("t.bin");
    let mut tar = std::process::Command::new("tar");
    tar.arg("-C").arg(&source).arg("-czf").arg(&packed).args(["d", "f", "wh"]);
    assert!(tar.status().unwrap().success());
    image.build("ADD t.bin /l\nADD fake.tar /y/\nADD --unpack=false t.bin /z").unwrap();
    let files = image.files();
    let expected =
        ["l -> x", "x/", "x/d/ 711", "x/d/n 640 7:8 =2", "x/d/stay =0", "x/f =new", "x/wh/", "x/wh/.wh.a =w"];
    assert!(files.starts_with(&lines(&expected)), "{files}");
    assert!(files.contains("y/fake.tar =no archive"), "{files}");
}

#[test]
fn an_archive_does_not_leave_the_image_through_its_links() {
    let mut image = Image::from_layers(&["d/\nd/l -> ../../outside"]).context("l/\nl/f =1");
    // The symlink would lead here if it were resolved on the host.
    let outside = image.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    // The archive has no entry for `l`, so the symlink is not replaced.
    let mut tar = std::process::Command::new("tar");
    tar.args(["-cf", "t.tar", "l/f"]).current_dir(image.file(""));
    assert!(tar.status().unwrap().success());
    image.build("ADD t.tar /d/").unwrap();
    assert_eq!(read(&outside), "");
    // As in Docker, symlinks resolve with the destination as root during extraction.
    assert_eq!(image.files(), lines(&["d/", "d/l -> ../../outside", "d/outside/", "d/outside/f =1"]));
}

#[test]
fn a_digest_changes_with_what_is_copied_and_nothing_else() {
    let of = |files: &str, instruction: &str| {
        let image = Image::from_layers(&[]).context(files);
        let Operation::Copy(command) = operations(instruction).remove(0) else { panic!() };
        assert!(command.items.iter().all(|item| matches!(item, Item::Files { from: Source::Context, .. })));
        digest::of_copy(&command, &BTreeMap::from([(Source::Context, image.tree())])).unwrap()
    };
    let files = "d/\nd/f =1\nd/e/\nother =1";
    let first = of(files, "COPY d /x");
    assert_eq!(of("d/ 700\nd/f 9:9 =1\nd/e/\nother =2", "COPY d /x"), first);
    for changed in [
        "d/\nd/f =2\nd/e/",
        "d/\nd/f 600 =1\nd/e/",
        "d/\nd/g =1\nd/e/",
        "d/\nd/f =1",
        "d/\nd/f =1\nd/e/\nd/e/n/",
        "d/\nd/f -> 1\nd/e/",
    ] {
        assert_ne!(of(changed, "COPY d /x"), first, "{changed}");
    }
    assert_eq!(of("d/\nd/f =1\nd/e/\nd/x.log =1", "COPY --exclude=*.log d /x"), first);
    let both = "COPY x/* y/* /d";
    assert_ne!(of("x/\nx/a/\nx/f =1\ny/", both), of("x/\ny/\ny/f =1\ny/z/", both));
}
