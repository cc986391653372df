// Walks a type and a JSON value together, and writes Avro's binary encoding.
//
// A union takes the first branch that fits, in the order of Type::best_first. Just trying them would take exponential
// time where unions of records are nested, as each attempt tries all that is inside again. So where an object has
// several candidates the outcome is remembered, and each pair of union and object is searched once.
// A misfit is a value here, not an exception, as a branch that does not fit is nothing unusual.
#include <map>

#include "format/avro/column.hpp"
#include "format/avro/misfit.hpp"

namespace outbox::avro {

namespace {

// Defaults and attempts at branches make work that the size of the JSON does not bound.
constexpr std::size_t max_steps = 5 * max_values;

// Lives for one call.
class Encoder {
 public:
  Encoder(const Types& types, std::string& to) : appending_(to), to_(to), is_derived_(types.is_derived) {}

  bool attempt(const Type& type, const Value& value) {
    to_.resize(appending_.start);
    const bool fits = put(type, value, 0);
    spend(0);
    appending_.keep = fits;
    return fits;
  }

  // Values are converted only in a second attempt, so that a union keeps the branch which takes them as they are.
  bool attempt_or_convert(const Type& type, const Value& value) {
    if (attempt(type, value)) return true;
    outcomes_.clear();
    converts_ = !is_derived_;
    const bool fits = converts_ && attempt(type, value);
    converts_ = false;
    return fits;
  }

  [[noreturn]] void refuse() const {
    throw Error(Error::Kind::misfit, misfit_.text(Misfit::Values::hidden), misfit_.text(Misfit::Values::quoted));
  }

 private:
  using Why = Misfit::Why;

  struct Candidate {
    std::size_t branch;
    const Value* value;  // For a wrapper this is what it wraps. It is null if nothing fits.
  };

  void spend(std::size_t steps) {
    if ((steps_ += steps) > max_steps) exceed("encoding the value takes more than 50 million steps");
    if (to_.size() - appending_.start > max_bytes) exceed("the encoded value is larger than 256 MB");
  }

  bool fail(const Type& type, const Value& value, Why why = Why::value) {
    misfit_.why = why;
    misfit_.type = &type;
    misfit_.value = &value;
    misfit_.path.clear();
    return false;
  }

  bool under(std::string_view name, std::int64_t index = -1) {
    misfit_.path.push_back({name, index});
    return false;
  }

  bool under_key(std::string_view key) {
    misfit_.path.push_back({.name = key, .is_data = true});
    return false;
  }

  bool put(const Type& type, const Value& value, int depth) {
    return (converts_ && convert(type, value)) || put_as_it_is(type, value, depth);
  }

  bool convert(const Type& type, const Value& value) {
    const Type& wanted = type.not_null ? *type.branches[*type.not_null] : type;
    const bool is_wrapper =
        type.not_null && wanted.connect_name.empty() && value.kind == Json::object && wraps(value, wanted);
    if (form_ != Form::people || value.kind == Json::null || is_wrapper) return false;
    const auto start = to_.size();
    if (type.not_null) put_long(static_cast<std::int64_t>(*type.not_null), to_);
    if (put_converted(wanted, value, to_)) return true;
    to_.resize(start);
    return false;
  }

  bool put_as_it_is(const Type& type, const Value& value, int depth) {
    spend(1);
    switch (type.base) {
      case Base::choice:
        // A column's object never names a branch.
        if (is_derived_ && type.not_null)
          return branch(type, {value.kind == Json::null ? 1 - *type.not_null : *type.not_null, &value}, depth);
        return value.kind == Json::object ? object_choice(type, value, depth) : choice(type, value, depth);
      case Base::record:
        return value.kind == Json::object ? record(type, value, depth) : fail(type, value);
      case Base::map:
        return value.kind == Json::object ? map(type, value, depth) : fail(type, value);
      case Base::array:
        return value.kind == Json::array ? array(type, value, depth) : fail(type, value);
      default:
        if (is_derived_ && (is_in_far_year(type, value) || is_rounded(type, value))) return fail(type, value);
        return put_scalar(type, value, form_, to_) || fail(type, value);
    }
  }

  // Avro has these years, but Python and .NET fail on them, and with that on the whole record.
  static bool is_in_far_year(const Type& type, const Value& value) {
    const bool has_year =
        type.logical == Logical::date || type.logical == Logical::timestamp || type.logical == Logical::local_timestamp;
    return has_year && value.kind == Json::string && (value.text.find('-') != 4 || value.text.ends_with(" BC"));
  }

  // After a misfit: writes null if it is one that a column of the field's type can have. Those are NaN, infinity, a far year, 24:00, a
  // further dimension, and a new attribute of a composite. So does a number that a float would round, as its column was
  // widened. Any other tells of a column whose type has changed, and stays a misfit.
  bool leave_to_overflow(const Type& type) {
    const Json kind = misfit_.value->kind;
    const bool is_rare =
        misfit_.why == Why::unknown || (kind == Json::array && !misfit_.path.empty()) ||
        is_rounded(*misfit_.type, *misfit_.value) ||
        (kind == Json::string && misfit_.type->logical != Logical::none && misfit_.type->logical != Logical::uuid);
    if (!is_rare || !type.not_null) return false;
    put_long(static_cast<std::int64_t>(1 - *type.not_null), to_);
    return true;
  }

  bool record(const Type& type, const Value& value, int depth) {
    check_depth(depth);
    spend(type.fields.size() / 8);
    const auto base = slots_.size();
    slots_.resize(base + type.fields.size());
    std::string overflow;
    bool fits = assign(type, value, base, overflow);
    for (std::size_t i = 0; fits && i < type.fields.size(); ++i) {
      const Field& field = type.fields[i];
      const Value* given = slots_[base + i];
      if (converts_ && !given) given = missing_value(type, field);
      fits = given != nullptr ? put(*field.type, *given, depth + 1) : fallback(field, value, depth + 1);
      if (fits) continue;
      fits = type.has_overflow && given != nullptr && leave_to_overflow(*field.type);
      if (fits) append_member(*(given - 1), overflow);
      if (!fits) under(field.name);
    }
    slots_.resize(base);
    if (type.has_overflow) put_long(overflow.empty() ? 0 : 1, to_);
    if (!overflow.empty()) put_bytes(overflow += '}', to_);
    return fits;
  }

  bool assign(const Type& type, const Value& value, std::size_t base, std::string& overflow) {
    for (const Value* key = value.first(); key != value.next(); key = key->next()->next()) {
      const auto position = type.position(key->text);
      if (!position && type.has_overflow) {
        append_member(*key, overflow);
        continue;
      }
      if (!position || slots_[base + *position] != nullptr) {
        fail(type, value, position ? Why::repeated : Why::unknown);
        return position ? under(key->text) : under_key(key->text);
      }
      slots_[base + *position] = key->next();
    }
    return true;
  }

  // A default is checked only when it is used: registries hold schemas with wrong ones, which must still decode.
  bool fallback(const Field& field, const Value& parent, int depth) {
    if (field.fallback == nullptr) return fail(*field.type, parent, Why::missing);
    const Form before = std::exchange(form_, Form::specification);
    const bool fits = put(*field.type, *field.fallback, depth);
    form_ = before;
    return fits || fail(*field.type, *field.fallback, Why::bad_default);
  }

  bool array(const Type& type, const Value& value, int depth) {
    check_depth(depth);
    if (value.count > 0) put_long(value.count, to_);
    std::int64_t index = 0;
    for (const Value* item = value.first(); item != value.next(); item = item->next(), ++index) {
      if (!put(*type.items, *item, depth + 1)) return under({}, index);
    }
    to_ += '\0';
    return true;
  }

  bool map(const Type& type, const Value& value, int depth) {
    check_depth(depth);
    if (value.count > 0) put_long(value.count, to_);
    std::vector<std::string_view> keys;
    for (const Value* key = value.first(); key != value.next(); key = key->next()->next()) {
      put_bytes(keys.emplace_back(key->text), to_);
      if (!put(*type.items, *key->next(), depth + 1)) return under_key(key->text);
    }
    to_ += '\0';
    std::sort(keys.begin(), keys.end());
    const auto twice = std::adjacent_find(keys.begin(), keys.end());
    return twice == keys.end() || fail(type, value, Why::repeated) || under_key(*twice);
  }

  bool branch(const Type& type, Candidate candidate, int depth) {
    const auto start = to_.size();
    put_long(static_cast<std::int64_t>(candidate.branch), to_);
    if (put_as_it_is(*type.branches[candidate.branch], *candidate.value, depth)) return true;
    to_.resize(start);
    return false;
  }

  // A default belongs to the first branch that it matches, says the specification.
  [[nodiscard]] std::size_t nth(const Type& type, std::size_t n) const {
    return form_ == Form::people ? type.best_first[n] : n;
  }

  bool choice(const Type& type, const Value& value, int depth) {
    for (std::size_t n = 0; n < type.branches.size(); ++n) {
      const auto i = nth(type, n);
      if (branch(type, {i, &value}, depth)) return true;
      // A union has one array at most, and its misfit says more than the union's.
      if (value.kind == Json::array && type.branches[i]->base == Base::array) return false;
    }
    return fail(type, value);
  }

  static bool wraps(const Value& value, const Type& type) {
    if (value.count != 1) return false;
    const auto key = value.first()->text;
    return key == type.name || key == type.short_name();
  }

  bool object_choice(const Type& type, const Value& value, int depth) {
    spend(type.branches.size() / 4);
    std::vector<Candidate> candidates;
    for (std::size_t n = 0; n < type.branches.size(); ++n) {
      const auto i = nth(type, n);
      const Base base = type.branches[i]->base;
      if (base == Base::record || base == Base::map) candidates.push_back({i, &value});
    }
    for (std::size_t i = 0; form_ == Form::people && i < type.branches.size(); ++i) {
      if (wraps(value, *type.branches[i])) candidates.push_back({i, value.first()->next()});
    }
    if (candidates.empty()) return fail(type, value);
    if (candidates.size() == 1) return branch(type, candidates[0], depth);
    if (const auto known = outcomes_.find({&type, &value}); known != outcomes_.end()) {
      return known->second.value != nullptr ? branch(type, known->second, depth) : fail(type, value);
    }
    spend(10);
    const Candidate chosen = search(type, candidates, depth);
    outcomes_[{&type, &value}] = chosen;
    return chosen.value != nullptr;
  }

  // If nothing fits, the misfit is that of the candidate that came furthest, which is likely the one that was meant.
  Candidate search(const Type& type, const std::vector<Candidate>& candidates, int depth) {
    const auto progress = [](const Misfit& m) { return std::pair(m.path.size(), m.why != Why::unknown); };
    Misfit furthest;
    for (const Candidate& candidate : candidates) {
      if (branch(type, candidate, depth)) return candidate;
      if (candidate.value != candidates[0].value) under((candidate.value - 1)->text);
      if (furthest.type == nullptr || progress(misfit_) > progress(furthest)) std::swap(furthest, misfit_);
    }
    misfit_ = std::move(furthest);
    return {0, nullptr};
  }

  Appending appending_;
  std::string& to_;
  bool is_derived_;
  bool converts_ = false;
  Form form_ = Form::people;
  std::size_t steps_ = 0;
  std::vector<const Value*> slots_;  // For each record that is open, the values of its fields.
  std::map<std::pair<const Type*, const Value*>, Candidate> outcomes_;
  Misfit misfit_;
};

// Confluent's serializers write the value of the schema "bytes" without its length.
void drop_length(const Type& root, std::size_t start, std::string& to) {
  if (root.base != Base::bytes) return;
  const auto size = Reader{std::string_view(to).substr(start)}.take_bytes().size();
  to.erase(start, to.size() - start - size);
}

bool put_named_branch(const Types& types, std::string_view name, const Value& value, std::string& to) {
  const auto& branches = types.root->branches;
  auto found = std::ranges::find(branches, name, &Type::name);
  if (found == branches.end()) found = std::ranges::find(branches, name, &Type::short_name);
  if (found == branches.end() || !(*found)->is_named()) return false;
  Appending appending(to);
  put_long(found - branches.begin(), to);
  appending.keep = Encoder(types, to).attempt_or_convert(**found, value);
  return appending.keep;
}

void put_key(const Types& types, const Type& type, std::string_view text, std::string& to) {
  if (!is_utf8(text)) throw Error(Error::Kind::not_json, "the key is not UTF-8");
  const bool may_be_record = &type != types.root && !types.is_derived && text.starts_with('{');
  std::optional<Document> document;
  try {
    if (type.base != Base::string || may_be_record) document.emplace(text, max_depth);
  } catch (const Error&) {
    // A key that is no JSON can still be a string, a symbol, a uuid or a date.
  }
  const Value plain{text, Json::string};
  Encoder encoder(types, to);
  if (may_be_record && document) {
    if (encoder.attempt_or_convert(*types.root, document->root())) return;
    const Type& field = type.not_null ? *type.branches[*type.not_null] : type;
    if (field.base != Base::string || document->root().member(types.root->fields[0].name)) encoder.refuse();
  }
  // Two keys must not become one. So quotes, and the word null, are text wherever text fits.
  const bool is_text_first =
      !document || document->root().kind == Json::null || document->root().kind == Json::string || may_be_record;
  if (!is_text_first && encoder.attempt(type, document->root())) return;
  if (encoder.attempt_or_convert(type, plain)) return;
  if (!document || !encoder.attempt_or_convert(type, document->root())) encoder.refuse();
}

}  // namespace

void Schema::encode(std::string_view json, std::string& to, std::string_view branch) const {
  const Document document(json, max_depth);
  if (!branch.empty() && put_named_branch(*types_, branch, document.root(), to)) return;
  const auto start = to.size();
  Encoder encoder(*types_, to);
  if (!encoder.attempt_or_convert(*types_->root, document.root())) encoder.refuse();
  drop_length(*types_->root, start, to);
}

bool Schema::takes_bytes_as_key() const {
  const auto& fields = types_->root->fields;
  return types_->is_derived && fields.size() == 1 && fields[0].type->base == Base::bytes && !types_->root->has_overflow;
}

void Schema::encode_key(std::string_view text, std::string& to) const {
  // A record is encoded as its fields are, so the key of a table with one column fits a record of one field.
  const Type& whole = *types_->root;
  const Type& root = whole.fields.size() == 1 && !whole.has_overflow ? *whole.fields[0].type : whole;
  if (&root == &whole && (root.base == Base::record || root.base == Base::array || root.base == Base::map))
    return encode(text, to);
  if (takes_bytes_as_key() || (root.text != Text::plain && is_utf8(text))) return put_bytes(text, to);
  const auto start = to.size();
  put_key(*types_, root, text, to);
  drop_length(whole, start, to);
}

}  // namespace outbox::avro
