-- The steps since 1.0 for what both scripts have. They come before all functions and views. README.md has the rules.

IF installed < '{1,1}' THEN
  CREATE TABLE outbox._kept_option (
    subscription text COLLATE "C" NOT NULL,
    option       text COLLATE "C" NOT NULL,
    PRIMARY KEY (subscription, option)
  );
  COMMENT ON TABLE outbox._kept_option IS
    'the options that outbox.set_subscription() has set, which do not return to their defaults';
END IF;
