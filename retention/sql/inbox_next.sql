-- Finds the next old rows of a consumer and topic. It returns whole seconds, because the index has no order within a second.
-- $1 consumer, $2 topic, $3 the second after which they start, $4 rows at least, $5 the cut-off time.
-- One row: the rows' places in the table, and their last second. Index: inbox_age_idx.
select array_agg(ctid)::text, coalesce(max(second)::text, '')
  from (select ctid, date_trunc('second', updated_at at time zone 'UTC') as second
          from {{schema}}.inbox
         where consumer = $1::text and topic = $2::text
           and date_trunc('second', updated_at at time zone 'UTC') > $3::timestamp
           and date_trunc('second', updated_at at time zone 'UTC') <= $5::timestamptz at time zone 'UTC'
         order by second
         fetch first ($4::integer) rows with ties) page
