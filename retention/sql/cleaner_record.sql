-- Records that a cleaner runs with some settings, and deletes the settings that no cleaner has had for long.
-- $1 settings as JSON, $2 name, $3 how long settings are remembered in ms. No rows. Index: retention_cleaner_pkey.
with lapsed as (
  delete from {{schema}}.retention_cleaner
   where policy in (select policy from {{schema}}.retention_cleaner
                     where policy <> $1::text::jsonb and seen_at < {{schema}}.clock() - $3::bigint * interval '1 millisecond'
                       for update skip locked)
)
insert into {{schema}}.retention_cleaner (policy, name) values ($1::text::jsonb, $2::text)
    on conflict (policy) do update set seen_at = excluded.seen_at
