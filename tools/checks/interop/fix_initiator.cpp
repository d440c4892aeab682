// A stock QuickFIX initiator for fix.py. Usage: fix_initiator SETTINGS
//
// It sends each line of its input, such as `35=D|11=a`, and prints `in MESSAGE` for each message that QuickFIX has validated and
// `out MESSAGE` for each that it sends. It logs out at the end of its input.
#include <atomic>
#include <iostream>
#include <mutex>
#include <sstream>

#include <quickfix/Application.h>
#include <quickfix/FileStore.h>
#include <quickfix/Session.h>
#include <quickfix/SocketInitiator.h>

class Initiator : public FIX::NullApplication {
  public:
    explicit Initiator(std::string password) : password(password) {}

    // These two callbacks are what docs/reference/fix.md asks of a participant.
    void toAdmin(FIX::Message &message, const FIX::SessionID &) override {
        if (message.getHeader().getField(35) == "A") {
            message.setField(554, password);
            if (must_reset) message.setField(141, "Y");
        }
        print("out", message);
    }

    void fromAdmin(const FIX::Message &message, const FIX::SessionID &) noexcept override {
        if (message.isSetField(58) && message.getField(58).find("ResetSeqNumFlag") != std::string::npos) must_reset = true;
        // Not earlier: QuickFIX may write a Logon to a connection that has ended.
        if (message.getHeader().getField(35) == "A") must_reset = false;
        print("in", message);
    }

    void toApp(FIX::Message &message, const FIX::SessionID &) noexcept override { print("out", message); }

    void fromApp(const FIX::Message &message, const FIX::SessionID &) noexcept override { print("in", message); }

  private:
    void print(const char *direction, const FIX::Message &message) {
        std::lock_guard<std::mutex> lock(output);
        std::cout << direction << ' ' << message.toString() << std::endl;
    }

    const std::string password;
    std::atomic<bool> must_reset{false};
    std::mutex output;
};

int main(int, char **arguments) {
    std::cin.tie(nullptr);
    FIX::SessionSettings settings(arguments[1]);
    FIX::SessionID session = *settings.getSessions().begin();
    Initiator application(settings.get(session).getString("Password"));
    FIX::FileStoreFactory store(settings);
    FIX::SocketInitiator initiator(application, store, settings);
    initiator.start();
    for (std::string line; std::getline(std::cin, line);) {
        FIX::Message message;
        std::istringstream fields(line);
        for (std::string tag, value; std::getline(fields, tag, '=') && std::getline(fields, value, '|');) {
            FIX::FieldMap &part = tag == "35" ? static_cast<FIX::FieldMap &>(message.getHeader()) : message;
            part.setField(std::stoi(tag), value);
        }
        FIX::Session::sendToTarget(message, session);
    }
    initiator.stop();
}
