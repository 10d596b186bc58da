// The program sends its whole state ten times a second; this file draws it, and tells the program which button was pressed.

const $ = (selector, within = document) => within.querySelector(selector);
const still = matchMedia("(prefers-reduced-motion: reduce)");
const history = 150; // points of each curve: 15 seconds
const top = 1.3; // of the bound: the upper end of each curve

let boundMs = 1;
let announced = 0;
const nodes = new Map();

/** post asks the program to do something, and says so if it did not work. */
async function post(path) {
  const response = await fetch(path, { method: "POST" }).catch(() => null);
  if (!response?.ok) {
    say(response ? await response.text() : "The program does not answer.");
  }
}

function say(text) {
  $("#announce").textContent = text;
}

/** set changes a text only if it is another one, so that nothing is laid out or read aloud again without need. */
function set(element, text) {
  if (element.textContent !== text) {
    element.textContent = text;
  }
}

function duration(ms) {
  return ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`;
}

/** cellIn returns the cell of a key in a list, and makes it when it is first asked for. */
function cellIn(list, key) {
  let cell = $(`[data-key="${key}"]`, list);
  if (!cell) {
    cell = document.createElement("li");
    cell.dataset.key = key;
    cell.append(document.createElement("b"), document.createElement("i"), document.createElement("span"));
    cell.lastChild.className = "quiet";
    cell.firstChild.textContent = key;
    list.append(cell);
  }
  return cell;
}

const meanings = {
  held: "in L1",
  older: "in L1, stale",
  bypass: "not served from L1",
  empty: "not in L1",
};

function drawCell(list, key, state, version, meaning) {
  const cell = cellIn(list, key);
  cell.className = `cell ${state}`;
  cell.dataset.state = state;
  set(cell.children[1], version);
  set(cell.children[2], meaning);
  return cell;
}

function drawRedis(state) {
  const pill = $("#redis-pill");
  pill.className = state.frozen ? "pill ice" : "pill";
  set(pill, state.frozen ? "frozen" : "running");
  for (const { key, version } of state.redis) {
    drawCell($("#stored"), key, version ? "held" : "empty", version ? `v${version}` : "–", version ? "in Redis" : "not in Redis");
  }
  const freeze = $("#freeze");
  freeze.setAttribute("aria-pressed", state.frozen);
  set(freeze, state.frozen ? "Resume the server" : "Freeze the server");
  for (const button of [freeze, $("#flush")]) {
    button.disabled = !state.private;
    button.title = state.private ? "" : "This Redis was there before the program, so it is left alone";
  }
}

function newNode(name) {
  const element = $("#node").content.cloneNode(true).firstElementChild;
  element.id = `node-${name}`;
  set($("h2", element), `Node ${name}`);
  const cut = $(".cut", element);
  cut.id = `cut-${name}`;
  cut.addEventListener("click", () => post(`/nodes/${name}/${cut.getAttribute("aria-pressed") === "true" ? "mend" : "cut"}`));
  $("#nodes").append(element);
  const node = { element, ages: [], pushes: new Map() };
  nodes.set(name, node);
  return node;
}

/** serves reports whether a node's L1 answers reads. */
function serves({ live, ageMs }) {
  return live && ageMs <= boundMs;
}

/** standing is a node's state in a few words and in a sentence. */
function standing(node, frozen) {
  if (node.cut) {
    return ["warn", "cut off", "down", "✕ cut", frozen
      ? "No pushes arrive, and Redis is silent. Reads go to the loader."
      : "No pushes arrive, so L1 does not serve. Reads go to Redis."];
  }
  if (!node.live) {
    return ["warn", "down", "down", "down", frozen
      ? "Redis missed a heartbeat. Reads go to the loader."
      : "The tracking connection is reconnecting. Reads go to Redis."];
  }
  if (node.ageMs > boundMs) {
    return ["warn", "paused", "silent", "silence", `Redis has been silent for ${boundMs / 1000} s, so L1 stops serving.`];
  }
  if (frozen) {
    return ["warn", "silent", "silent", "silence", "Redis is silent. L1 serves until the bound has passed."];
  }
  return ["", "live", "", "", "Every invalidation arrives, so L1 serves the reads."];
}

function drawNode(state, frozen) {
  const node = nodes.get(state.name) ?? newNode(state.name);
  const { element } = node;
  const [tone, words, line, chip, sentence] = standing(state, frozen);
  element.className = `node ${line}`;
  const pill = $(".pill", element);
  pill.className = `pill ${tone}`;
  set(pill, words);
  set($(".chip", element), chip);
  set($(".sentence", element), sentence);
  const cut = $(".cut", element);
  cut.setAttribute("aria-pressed", state.cut);
  set(cut, state.cut ? "Reconnect" : "Cut tracking");
  cut.setAttribute("aria-label", `${cut.textContent}, node ${state.name}`); // each button has a name of its own

  const hits = serves(state) ? state.recent : 0; // recent also counts the seconds before, and loads that are reused
  set($(".recent", element), hits < 0 ? "–" : `${Math.round(hits * 100)} %`);
  set($(".reads", element), state.reads.toLocaleString("en"));
  set($(".reconnects", element), String(state.reconnects));

  let pushed = false;
  for (const { key, state: kind, version, pushes } of state.cells) {
    const cell = drawCell($(".cells", element), key, kind, kind === "empty" || !version ? "–" : `v${version}`, meanings[kind]);
    if (pushes > (node.pushes.get(key) ?? pushes)) {
      pushed = true;
      flash(cell);
    }
    node.pushes.set(key, pushes);
    cell.dataset.pushes = pushes;
  }
  if (pushed) {
    pulse($(".cable", element));
  }
  drawAge(node, state, frozen);
}

/** staleness is how stale a node's reads can be, and what answers them. The watermark counts only while L1 serves. */
function staleness(node, frozen) {
  if (serves(node)) {
    return { ageMs: node.ageMs, bypassed: false, note: "since L1 was confirmed" };
  }
  if (frozen) { // a node reuses each load for as long as the bound allows
    return { ageMs: boundMs, bypassed: true, note: "at most, from the loader" };
  }
  return { ageMs: 0, bypassed: true, note: "staleness: reads ask Redis" };
}

function drawAge(node, state, frozen) {
  const { ageMs, bypassed, note } = staleness(state, frozen);
  const { element, ages } = node;
  ages.push(ageMs);
  if (ages.length > history) {
    ages.shift();
  }
  $(".age", element).classList.toggle("bypassed", bypassed);
  set($(".age p .note", element), note);
  set($(".age-value", element), duration(ageMs));
  const y = (age) => (50 - Math.min(age / boundMs / top, 1) * 49).toFixed(1);
  const points = ages.map((age, i) => `${history - ages.length + i},${y(age)}`);
  const curve = `M${points.join("L")}`;
  $(".curve", element).setAttribute("d", curve);
  $(".area", element).setAttribute("d", `${curve}V50H${history - ages.length}Z`);
  const line = $(".bound", element);
  line.setAttribute("y1", y(boundMs));
  line.setAttribute("y2", y(boundMs));
  const label = $(".bound-label", element);
  set(label, `this demo's bound: ${duration(boundMs)}`);
  label.style.top = `${y(boundMs) * 2}%`;
  set($("title", element), `Node ${state.name}: the worst-case staleness of its reads, within the bound of ${duration(boundMs)}`);
}

function flash(cell) {
  if (!still.matches) {
    const colour = getComputedStyle(cell).getPropertyValue("--push");
    cell.animate([{ boxShadow: `0 0 0 3px ${colour}` }, { boxShadow: "0 0 0 0 transparent" }], { duration: 1400, easing: "ease-out" });
  }
}

function pulse(cable) {
  if (still.matches) {
    return;
  }
  const dot = document.createElement("span");
  dot.className = "pulse";
  cable.append(dot);
  dot.animate([{ top: "-6px", opacity: 1 }, { top: "42px", opacity: 1, offset: 0.8 }, { top: "46px", opacity: 0 }], { duration: 520, easing: "ease-in" })
    .finished.finally(() => dot.remove());
}

function drawJournal(entries) {
  const list = $("#journal");
  const newest = entries.at(-1)?.id ?? 0;
  const known = new Map([...list.children].map((item) => [Number(item.dataset.id), item]));
  for (const { id, at, kind, text } of entries) {
    let item = known.get(id);
    if (!item) {
      item = document.createElement("li");
      item.dataset.id = id;
      item.append(document.createElement("time"), document.createElement("span"));
      item.className = kind;
      set(item.firstChild, at);
      list.prepend(item);
      if (kind !== "write" && id > announced) {
        say(text);
      }
    }
    set(item.lastChild, text);
    known.delete(id);
  }
  for (const item of known.values()) {
    item.remove();
  }
  announced = Math.max(announced, newest);
}

function draw(state) {
  boundMs = state.boundMs;
  drawRedis(state);
  for (const node of state.nodes) {
    drawNode(node, state.frozen);
  }
  drawJournal(state.journal);
  document.body.dataset.ready = "yes";
}

$("#write").addEventListener("click", () => post("/write"));
$("#flush").addEventListener("click", () => post("/flush"));
$("#freeze").addEventListener("click", (event) => post(event.currentTarget.getAttribute("aria-pressed") === "true" ? "/thaw" : "/freeze"));

const events = new EventSource("/events");
events.onopen = () => { $("#offline").hidden = true; };
events.onerror = () => { $("#offline").hidden = false; };
events.onmessage = (event) => draw(JSON.parse(event.data));
