//! The administrator's commands, with the calls that the command `quorate` makes for `--yes`.

use quorate::admin::{Admin, ParkedRecords, RecordAddress};
use quorate::{Client, Start};
use quorate_json::RecordView;

use crate::stage::reply::{Refusal, parsed};

/// Returns the fields of the result.
pub(super) async fn execute(client: Client, words: Vec<String>) -> Result<Vec<String>, Refusal> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let admin = client.admin();
    let result = match *words {
        ["redrive", group] => admin.redrive_group(group, None).await?.to_string(),
        ["redrive_dead_letters", group] => admin.redrive_dead_letters(group).await?.to_string(),
        ["retry", group, topic, partition, offset] => {
            let record = address(topic, partition, offset)?;
            admin.retry_job(group, &record).await?.to_string()
        }
        ["done", group, topic, partition, offset] => {
            let record = address(topic, partition, offset)?;
            admin.effects_of_finish(group, &record).await;
            admin.finish_job(group, &record).await?.to_string()
        }
        ["lag", group] => {
            let partitions = admin.group(group).await?.partitions;
            let lag: u64 = partitions.iter().map(|partition| partition.lag).sum();
            lag.to_string()
        }
        ["parked", group] => return parked(&admin, group).await,
        ["log", topic] => return log(&client, topic).await,
        _ => return Box::pin(change(&admin, &words)).await.map(|()| Vec::new()),
    };
    Ok(vec![result])
}

/// The commands without a result.
async fn change(admin: &Admin, words: &[&str]) -> Result<(), Refusal> {
    match *words {
        ["create_topic", topic, ref settings @ ..] => {
            let mut creation = admin.create_topic(topic);
            for setting in settings {
                let (name, value) = name_and_value(setting)?;
                creation = creation.set(&format!("topic.{name}"), value);
            }
            creation.await?;
        }
        ["create_group", group, topic, ref settings @ ..] => {
            let mut creation = admin.create_group(group).topic(topic);
            for setting in settings {
                let (name, value) = name_and_value(setting)?;
                creation = creation.set(name, value);
            }
            creation.effects().await?;
            creation.await?;
        }
        ["allow", principal, actions, topic] => {
            let change = admin.change_access();
            change.allow(principal, actions, topic).await?;
        }
        ["share", principal, group] => {
            let on = format!("group:{group}");
            let change = admin.change_access();
            change.allow(principal, "consume", &on).await?;
        }
        ["grow", topic, partitions] => {
            admin
                .alter_topic(topic)
                .partitions(parsed(partitions)?)
                .await?;
        }
        ["reset", group, "earliest"] => reset(admin, group, Start::Earliest).await?,
        ["reset", group, "latest"] => reset(admin, group, Start::Latest).await?,
        ["pause", group] => admin.pause_group(group, None).await?,
        ["resume", group] => admin.resume_group(group).await?,
        _ => return Err(Refusal::new(format!("unknown command {words:?}"))),
    }
    Ok(())
}

fn name_and_value(setting: &str) -> Result<(&str, &str), Refusal> {
    let no_value = || Refusal::new(format!("the setting `{setting}` has no value"));
    setting.split_once('=').ok_or_else(no_value)
}

fn address(topic: &str, partition: &str, offset: &str) -> Result<RecordAddress, Refusal> {
    parsed(&format!("{topic}/{partition}@{offset}"))
}

async fn reset(admin: &Admin, group: &str, to: Start) -> quorate::Result<()> {
    let reset = admin.reset_group(group, to);
    let planned = reset.clone().dry_run().await?;
    admin.effects_of_reset(group, &planned).await;
    reset.await.map(drop)
}

async fn parked(admin: &Admin, group: &str) -> Result<Vec<String>, Refusal> {
    let mut fields = Vec::new();
    let mut after = None;
    loop {
        let page = admin.list_parked_page(group, None, after.as_ref(), ParkedRecords::PAGE_MAX);
        let page = page.await?;
        for record in &page.records {
            fields.push(format!("{},{}", record.partition, record.offset));
        }
        after = page.next;
        if after.is_none() {
            return Ok(fields);
        }
    }
}

async fn log(client: &Client, topic: &str) -> Result<Vec<String>, Refusal> {
    let mut fields = Vec::new();
    let mut page = client.read(topic).await?;
    loop {
        for record in &page.records {
            fields.push(serde_json::to_string(&RecordView(record)).unwrap());
        }
        let Some(next) = page.next else {
            return Ok(fields);
        };
        page = client.read(topic).after(next).await?;
    }
}
