-- One row: whether the inbox has rows of topic $3 for consumer $1, but none for consumer $2. Index: inbox_age_idx.
select (select consumer = $1::text and topic = $3::text from {{schema}}.inbox
         where (consumer, topic) >= ($1::text, $3::text) order by consumer, topic limit 1) is true
   and (select consumer = $2::text and topic = $3::text from {{schema}}.inbox
         where (consumer, topic) >= ($2::text, $3::text) order by consumer, topic limit 1) is not true
