"use strict";
const form = document.getElementById("filters"), rows = [...document.querySelectorAll("tbody tr")];
function filter() {
  const wanted = [...form.querySelectorAll("[data-filter]")].filter(each => each.value);
  const words = form.querySelector("input").value.toLowerCase().split(/\s+/).filter(Boolean);
  let found = 0;
  for (const row of rows) {
    const text = row.textContent.toLowerCase();
    const shown = wanted.every(each => row.dataset[each.dataset.filter] === each.value) && words.every(word => text.includes(word));
    row.hidden = !shown;
    found += shown;
  }
  document.getElementById("found").textContent = found < rows.length ? `${found} of ${rows.length} runs` : "";
}
form.addEventListener("input", filter);
form.addEventListener("submit", event => event.preventDefault());
filter();
