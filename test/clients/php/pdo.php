<?php
$pdo = new PDO('pgsql:', options: [PDO::ATTR_EMULATE_PREPARES => $argv[1] === 'emulated']);

// snippet: clients.md#pdo
