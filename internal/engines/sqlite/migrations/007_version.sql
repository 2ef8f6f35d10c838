-- No table changes. Versions 2 to 6 belong to the legacy format, and this version tells converted tables from it.
INSERT INTO {migrations} (version) VALUES (7) ON CONFLICT (version) DO NOTHING;
