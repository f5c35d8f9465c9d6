//! The next steps that the commands print work as they are printed, and cost no good point. The
//! backup is encrypted and in a bucket, so that its commands need options.

use std::ops::Range;

use crate::encryption::{PRIVATE, PUBLIC};
use crate::mock::{Mock, Objects, Request};
use crate::site::{Ran, Site};

struct Desk {
    site: Site,
    mock: Mock,
    /// The commands with the options of this backup.
    create: String,
    verify: String,
    restore: String,
}

/// Lets the mock delete.
fn delete(request: &Request, objects: &mut Objects) -> Option<u16> {
    let name = request.target.strip_prefix("/backups/")?;
    (request.method == "DELETE").then(|| {
        objects.remove(name);
        200
    })
}

impl Desk {
    async fn open() -> Self {
        let site = Site::start(1).await;
        let mock = Mock::start(site.path("mock.pem").as_ref()).await;
        mock.hook(delete);
        let key = site.path("backup.key");
        std::fs::write(&key, PRIVATE[0]).unwrap();
        site.json(0, "topic create orders").await;
        let place = format!(
            "s3://backups/prod --s3-endpoint {} --s3-region here",
            mock.http
        );
        Self {
            create: format!("backup create {place} --recipient {}", PUBLIC[0]),
            verify: format!("backup verify {place} --identity {key}"),
            restore: format!("backup restore {place} --identity {key}"),
            site,
            mock,
        }
    }

    async fn run(&self, line: &str) -> Ran {
        // A command that has lost its endpoint must not go to the default one.
        assert!(line.contains(&self.mock.http), "{line}");
        let mut command = self.site.command(line);
        Ran::of(command.envs([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]))
        .await
    }

    async fn create(&self, options: &str) -> Ran {
        self.run(&format!("{} {options}", self.create)).await
    }

    /// One point for each record.
    async fn grow(&self, numbers: Range<u64>) {
        for number in numbers {
            self.site.publish("orders", 1, number..number + 1).await;
            self.create("").await.says(0, "point");
        }
    }

    /// Flips a bit near the end of the last file whose name has this text.
    fn damage(&self, text: &str) {
        let objects = &mut self.mock.state.lock().objects;
        let mut files = objects
            .iter_mut()
            .filter(|(name, _)| name.contains(text) && !name.contains("merged/points"));
        let (_, bytes) = files.next_back().unwrap();
        let at = bytes.len() - 100;
        bytes[at] ^= 1;
    }

    /// Runs a restore under a new name, and returns the number of its records.
    async fn restored(&self, line: &str, name: &str) -> usize {
        let line = format!("{line} --topics orders --as {name}");
        self.run(&line).await.says(0, "restored 1 topic");
        let records = self.site.records(name).await.len();
        self.site.client.admin().delete_topic(name).await.unwrap();
        records
    }

    async fn empty_orders(&self) {
        self.site
            .json(0, "topic delete-records orders --before latest -y")
            .await;
    }
}

#[quorate_tests::test]
async fn damaged_merged_file_is_left_and_its_topic_copied_anew() {
    let desk = Desk::open().await;
    desk.grow(0..16).await;
    desk.damage("/merged/");
    let stopped = desk
        .run(&format!("{} --topics orders --as again", desk.restore))
        .await;
    stopped.says(1, "`quorate backup verify` names the last good point");
    let verified = desk.run(&desk.verify).await;
    verified.says(1, "last good point 15");
    let restore = verified.suggested("quorate backup restore");
    assert_eq!(desk.restored(&restore, "again").await, 15);
    desk.create(&verified.suggested("--anew"))
        .await
        .says(0, "copying the topic orders anew");
    let verified = desk.run(&desk.verify).await;
    verified.says(1, "the newest point is intact; keep all files");
    assert_eq!(desk.restored(&restore, "older").await, 15);
    assert_eq!(desk.restored(&desk.restore, "newer").await, 16);
    desk.create("--anew oders")
        .await
        .says(1, "no topic matches oders");
}

#[quorate_tests::test]
async fn suggested_prune_deletes_only_damaged_points() {
    let desk = Desk::open().await;
    desk.grow(0..1).await;
    desk.damage("/topics/");
    let verified = desk.run(&desk.verify).await;
    desk.create(&verified.suggested("--anew"))
        .await
        .says(0, "point 2");
    let prune = desk
        .run(&desk.verify)
        .await
        .suggested("quorate backup prune");
    // The writer goes on until the operator has read the advice.
    desk.grow(1..3).await;
    desk.run(&prune.replace("--before 2", "--before 5"))
        .await
        .says(1, "has no point 5");
    desk.run(&prune).await.says(0, "deleted 1 point");
    desk.run(&desk.verify).await.says(0, "checked 3 points");

    desk.damage("/points/");
    let verified = desk.run(&desk.verify).await;
    desk.create(&verified.suggested("--anew"))
        .await
        .says(0, "point 5");
    let restore = verified.suggested("quorate backup restore");
    assert_eq!(desk.restored(&restore, "older").await, 2);

    desk.damage("backup.json");
    let verified = desk.run(&desk.verify).await;
    verified.says(1, "start one in an empty destination");
    desk.create("").await.says(1, "choose an empty destination");
    desk.run(&desk.create.replace("/prod", "/second"))
        .await
        .says(0, "point 1");
    let restore = verified.suggested("quorate backup restore");
    desk.run(&format!("{restore} --topics orders --as last"))
        .await
        .says(3, "restored 1 topic");
}

#[quorate_tests::test]
async fn refusals_of_create_and_restore_name_a_way_on() {
    let desk = Desk::open().await;
    desk.grow(0..2).await;
    let without = |line: &str| line.rsplitn(3, ' ').last().unwrap().to_owned();
    let (create, restore) = (&desk.create, &desk.restore);
    let renamed = |name: &str| format!("{restore} --topics orders --as {name}");
    for (first, advice, next, code) in [
        (without(create), "with --recipient", create.clone(), 0),
        (without(restore), "with --identity", renamed("a"), 0),
        (restore.clone(), "with --as", renamed("b"), 0),
        (
            restore.clone(),
            "with --skip-existing",
            format!("{restore} --skip-existing"),
            3,
        ),
        (
            renamed("c --replicas 2"),
            "use --replicas 1",
            renamed("c --replicas 1"),
            0,
        ),
    ] {
        desk.run(&first).await.says(1, advice);
        desk.run(&next).await.says(code, "");
    }
    let absent = desk.run(&format!("{restore} --point 9")).await;
    desk.run(&absent.suggested("quorate backup list"))
        .await
        .says(0, "point 3");
    desk.run(&desk.verify).await.says(0, "checked 3 points");

    desk.site
        .run("sub orders --group billing --count 1")
        .await
        .says(0, "");
    desk.create("").await.says(0, "1 group");
    for line in [
        "group delete billing -y",
        "group create billing from=latest",
    ] {
        desk.site.run(line).await.says(0, "");
    }
    desk.run(&renamed("d"))
        .await
        .says(3, "has another group billing");
}

#[quorate_tests::test]
async fn full_bucket_is_freed_by_keep_of_its_own_cluster() {
    let desk = Desk::open().await;
    desk.grow(0..1).await;
    desk.empty_orders().await;
    desk.create("").await.says(0, "point 2");
    desk.mock.hook(|request, objects| {
        let is_full = objects
            .keys()
            .any(|name| name.contains("/topics/") && name.ends_with('0'));
        delete(request, objects).or_else(|| (is_full && request.method == "PUT").then_some(403))
    });
    desk.create("")
        .await
        .says(1, "`quorate backup prune --keep TIME` frees");
    let other = desk.create.replace(PUBLIC[0], PUBLIC[1]);
    desk.run(&format!("{other} --keep 0s"))
        .await
        .says(1, "not for age1");
    desk.create("--keep 0s")
        .await
        .says(0, "--keep deleted 1 point");
    desk.run(&desk.verify).await.says(0, "last good point 3");
}

#[quorate_tests::test]
async fn readers_that_expiry_overtakes_say_so_and_go_on() {
    let desk = Desk::open().await;
    let mut states = Vec::new();
    for number in 0..4 {
        desk.empty_orders().await;
        desk.site.publish("orders", 1, number..number + 1).await;
        desk.create("--keep 0s").await.says(0, "point");
        states.push(desk.mock.state.lock().objects.clone());
    }
    let restore = |name: &str| format!("{} --topics orders --as {name}", desk.restore);
    for (line, times, code, text) in [
        (desk.verify.clone(), 2, 0, "last good point 3"),
        (desk.verify.clone(), 3, 1, "expired during each of 3 checks"),
        (restore("a"), 2, 0, "log start 2, end 3"),
        (restore("b"), 3, 1, "the point has expired"),
        (restore("c --point 1"), 1, 1, "the point has expired"),
    ] {
        desk.mock.state.lock().objects.clone_from(&states[0]);
        // The next state comes when the only data file is read.
        let mut later = Vec::from(&states[1..=times]).into_iter();
        desk.mock.hook(move |request, objects| {
            let name = request.target.strip_prefix("/backups/")?;
            if name.contains("/topics/") && objects.contains_key(name) {
                *objects = later.next()?;
            }
            None
        });
        let ran = desk.run(&line).await;
        ran.says(code, text);
        ran.says(code, "expired");
    }
    desk.run(&restore("c")).await.says(0, "log start 1, end 2");
}

#[quorate_tests::test]
async fn advice_names_what_only_damaged_points_have() {
    let desk = Desk::open().await;
    desk.grow(0..1).await;
    desk.damage("/topics/");
    desk.site.json(0, "topic create lost").await;
    desk.site.publish("lost", 1, 0..3).await;
    desk.create("").await.says(0, "point 2");
    desk.site.json(0, "topic delete lost -y").await;
    desk.create("--anew orders").await.says(0, "point 3");
    let verified = desk.run(&desk.verify).await;
    verified.says(
        1,
        "only damaged points have lost; restore what you need first",
    );
    verified.says(1, "also their intact topics");
    let restore = verified.suggested("quorate backup restore");
    desk.run(&restore).await.says(0, "restored 1 topic");
    let prune = verified.suggested("quorate backup prune");
    desk.run(&prune).await.says(0, "deleted 2 points");
    assert_eq!(desk.site.records("lost").await.len(), 3);
}

#[quorate_tests::test]
async fn suggested_anew_works_after_a_damaged_topic_was_deleted() {
    let desk = Desk::open().await;
    desk.site.json(0, "topic create gone").await;
    desk.site.publish("gone", 1, 0..1).await;
    desk.grow(0..1).await;
    for topic in desk.site.client.copies().topics().await.unwrap() {
        desk.damage(&format!("/topics/{}/", topic.id));
    }
    desk.site.json(0, "topic delete gone -y").await;
    let anew = desk.run(&desk.verify).await.suggested("--anew");
    assert_eq!(anew, "--anew gone,orders");
    desk.create(&anew)
        .await
        .says(0, "gone is not in the cluster any more");
    desk.run(&desk.verify)
        .await
        .says(1, "the newest point is intact");
    assert_eq!(desk.restored(&desk.restore, "again").await, 1);
}

#[quorate_tests::test]
async fn advice_fits_no_key_a_partial_copy_and_a_refused_read() {
    let desk = Desk::open().await;
    desk.grow(0..2).await;
    let whole = desk.mock.state.lock().objects.clone();
    let last = whole.keys().rfind(|name| name.contains("/topics/"));
    desk.mock.state.lock().objects.remove(last.unwrap());
    let (keyless, key) = desk.verify.split_once(" --identity ").unwrap();
    let verified = desk.run(keyless).await;
    verified.says(1, "repeat the copy");
    let restore = verified.suggested("quorate backup restore");
    assert_eq!(desk.restored(&restore.replace("FILE", key), "a").await, 1);
    desk.mock.state.lock().objects = whole;
    desk.run(keyless).await.says(0, "last good point 2");

    desk.mock
        .hook(|request, _| request.target.contains("/topics/").then_some(403));
    let refused = desk.run(keyless).await;
    refused.says(1, "permits the access");
    assert!(!refused.stderr.contains("prune"), "{refused:?}");
}
