-- Lists the directories that cleaners archive to. Rows: the absolute path. The table is read whole.
select distinct policy ->> 'archive' from {{schema}}.retention_cleaner where policy ->> 'archive' <> ''
